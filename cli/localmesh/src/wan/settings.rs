//! Settings of one direction of a link, and changes to them.

use std::{fmt, time::Duration};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

/// Maximum delay and jitter; packets in flight are kept in memory.
pub const MAX_DELAY: Duration = Duration::from_secs(10);
/// Minimum rate in bits per second; below it, one packet takes more than a second.
pub const MIN_RATE: u64 = 8_000;
/// The smallest MTU that IPv4 allows (RFC 791).
pub const MIN_MTU: u16 = 68;
/// MTU of the devices to the router, as for Ethernet.
pub const DEVICE_MTU: u16 = 1500;
/// Minimum queue size, so that an idle link does not drop a burst of two packets.
const MIN_QUEUE_BYTES: u64 = 10 * DEVICE_MTU as u64;

/// Settings of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LinkSettings {
    /// One-way delay in microseconds.
    pub delay_us: u64,
    /// Maximum deviation from [`LinkSettings::delay_us`] in microseconds, evenly distributed in both directions.
    /// Packets are not reordered by it: one that follows closely waits for the one before.
    pub jitter_us: u64,
    /// Share of packets that are lost, from 0 to 1.
    pub loss: f64,
    /// Mean number of packets lost in a row (Gilbert-Elliott); 0 makes losses independent.
    pub burst: f64,
    /// Bits per second; 0 for no limit.
    pub rate: u64,
    /// Bytes that may wait for the rate, more are dropped; 0 for the amount that is sent in one round trip.
    pub queue: u64,
    /// Share of packets that are delayed so that later ones overtake them, from 0 to 1.
    pub reorder: f64,
    /// Maximum packet size in bytes, up to [`DEVICE_MTU`]; 0 for that.
    pub mtu: u16,
    /// Drops all packets, including those in flight.
    pub cut: bool,
    /// How UDP is treated.
    pub udp: UdpPolicy,
    /// Drops all TCP packets. It is left out unless set, like the next field, because older commands refuse it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tcp_blocked: bool,
    /// Drops ICMP, and sends no error for a packet that exceeds the MTU.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub icmp_blocked: bool,
}

/// How UDP is treated; tunnels fall back to TCP because middleboxes block or throttle UDP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UdpPolicy {
    /// Like all other packets.
    #[default]
    Open,
    /// Dropped.
    Blocked,
    /// Limited to this rate in bits per second; the rest is dropped.
    Throttled(u64),
}

/// A change of settings; fields that are `None` stay the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(missing_docs, reason = "each field is that of Settings")]
pub struct LinkChange {
    pub delay_us: Option<u64>,
    pub jitter_us: Option<u64>,
    pub loss: Option<f64>,
    pub burst: Option<f64>,
    pub rate: Option<u64>,
    pub queue: Option<u64>,
    pub reorder: Option<f64>,
    pub mtu: Option<u16>,
    pub cut: Option<bool>,
    pub udp: Option<UdpPolicy>,
    // The mesh of an older release refuses the following fields, even without a value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp_blocked: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub icmp_blocked: Option<bool>,
}

impl LinkChange {
    /// Cuts the link.
    #[must_use]
    pub fn cut() -> Self {
        Self { cut: Some(true), ..Self::default() }
    }
}

impl LinkSettings {
    /// Settings that result in this round trip time, if the other direction has the same.
    #[must_use]
    pub fn with_round_trip(round_trip: Duration) -> Self {
        Self { delay_us: u64::try_from(round_trip.as_micros() / 2).unwrap_or(u64::MAX), ..Self::default() }
    }

    /// Returns the settings after a change.
    ///
    /// # Errors
    /// Fails if a value is out of range; the error names it and the valid range.
    pub fn with_change(&self, change: &LinkChange) -> Result<Self> {
        let settings = Self {
            delay_us: change.delay_us.unwrap_or(self.delay_us),
            jitter_us: change.jitter_us.unwrap_or(self.jitter_us),
            loss: change.loss.unwrap_or(self.loss),
            burst: change.burst.unwrap_or(self.burst),
            rate: change.rate.unwrap_or(self.rate),
            queue: change.queue.unwrap_or(self.queue),
            reorder: change.reorder.unwrap_or(self.reorder),
            mtu: change.mtu.unwrap_or(self.mtu),
            cut: change.cut.unwrap_or(self.cut),
            udp: change.udp.unwrap_or(self.udp),
            tcp_blocked: change.tcp_blocked.unwrap_or(self.tcp_blocked),
            icmp_blocked: change.icmp_blocked.unwrap_or(self.icmp_blocked),
        };
        settings.validate()?;
        Ok(settings)
    }

    fn validate(&self) -> Result<()> {
        let max_delay = u64::try_from(MAX_DELAY.as_micros()).unwrap_or(u64::MAX);
        for (name, value) in [("delay", self.delay_us), ("jitter", self.jitter_us)] {
            if value > max_delay {
                bail!("the {name} is {} s; at most {} s are allowed", value / 1_000_000, MAX_DELAY.as_secs());
            }
        }
        for (name, value) in [("loss", self.loss), ("reorder", self.reorder)] {
            if !(0.0..=1.0).contains(&value) {
                bail!("the {name} is {} %; allowed are 0 to 100 %", value * 100.0);
            }
        }
        if !(self.burst == 0.0 || (1.0..=1e6).contains(&self.burst)) {
            bail!("the burst is {} packets; allowed are 0 (no bursts) and 1 to a million", self.burst);
        }
        let udp_rate = if let UdpPolicy::Throttled(rate) = self.udp { rate } else { 0 };
        for (name, rate) in [("rate", self.rate), ("rate for UDP", udp_rate)] {
            if rate != 0 && rate < MIN_RATE || rate > 1_000_000_000_000 {
                bail!("the {name} is {rate} bit/s; allowed are {MIN_RATE} bit/s to 1 Tbit/s");
            }
        }
        if self.mtu != 0 && self.mtu < MIN_MTU {
            bail!("the MTU is {} bytes; IPv4 needs at least {MIN_MTU}", self.mtu);
        }
        if self.mtu > DEVICE_MTU {
            bail!("the MTU is {} bytes; the network devices carry at most {DEVICE_MTU}", self.mtu);
        }
        Ok(())
    }

    /// One-way delay.
    #[must_use]
    pub fn delay(&self) -> Duration {
        Duration::from_micros(self.delay_us)
    }

    /// Maximum deviation from the delay.
    #[must_use]
    pub fn jitter(&self) -> Duration {
        Duration::from_micros(self.jitter_us)
    }

    /// Size of the queue in bytes.
    #[must_use]
    pub fn queue_bytes(&self) -> u64 {
        match self.queue {
            0 => (u128::from(self.rate) * u128::from(self.delay_us) * 2 / 8_000_000)
                .try_into()
                .unwrap_or(u64::MAX)
                .max(MIN_QUEUE_BYTES),
            queue => queue,
        }
    }

    /// Maximum packet size in bytes.
    #[must_use]
    pub fn max_packet_bytes(&self) -> u16 {
        if self.mtu == 0 { u16::MAX } else { self.mtu }
    }
}

/// Lists the faults of the link, after its delay.
impl fmt::Display for LinkSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = vec![format!("{} ms", to_millis(self.delay_us))];
        let mut add = |is: bool, text: String| parts.extend(is.then_some(text));
        add(self.jitter_us > 0, format!("± {} ms", to_millis(self.jitter_us)));
        add(self.loss > 0.0, format!("{} % lost", to_percent(self.loss)));
        add(self.loss > 0.0 && self.burst > 0.0, format!("in bursts of {}", self.burst));
        add(self.rate > 0, format!("{}, queue {} kB", format_rate(self.rate), self.queue_bytes().div_ceil(1000)));
        add(self.reorder > 0.0, format!("{} % overtaken", to_percent(self.reorder)));
        add(self.mtu > 0, format!("MTU {}", self.mtu));
        match self.udp {
            UdpPolicy::Open => {}
            UdpPolicy::Blocked => add(true, "UDP blocked".into()),
            UdpPolicy::Throttled(rate) => add(true, format!("UDP at most {}", format_rate(rate))),
        }
        add(self.tcp_blocked, "TCP blocked".into());
        add(self.icmp_blocked, "ICMP blocked".into());
        add(self.cut, "CUT".into());
        f.write_str(&parts.join(", "))
    }
}

fn to_millis(us: u64) -> f64 {
    us as f64 / 1000.0
}

/// Rounds a share to a percentage with at most four decimals.
fn to_percent(share: f64) -> f64 {
    (share * 1e6).round() / 1e4
}

fn format_rate(rate: u64) -> String {
    match rate {
        0..1_000_000 => format!("{} kbit/s", rate as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{} Mbit/s", rate as f64 / 1e6),
        _ => format!("{} Gbit/s", rate as f64 / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_the_other_settings() {
        let before = LinkSettings { loss: 0.5, delay_us: 9, ..LinkSettings::default() };
        let settings = before.with_change(&LinkChange { delay_us: Some(7), ..LinkChange::default() }).unwrap();
        assert_eq!(settings, LinkSettings { loss: 0.5, delay_us: 7, ..LinkSettings::default() });
        assert_eq!(settings.with_change(&LinkChange::default()).unwrap(), settings);
    }

    #[test]
    fn invalid_settings_are_rejected_with_the_valid_range() {
        let error = |change: LinkChange| LinkSettings::default().with_change(&change).unwrap_err().to_string();
        let no_change = LinkChange::default();
        assert!(error(LinkChange { loss: Some(2.0), ..no_change }).contains("loss is 200 %"));
        assert!(error(LinkChange { reorder: Some(f64::NAN), ..no_change }).contains("reorder"));
        assert!(error(LinkChange { burst: Some(0.5), ..no_change }).contains("1 to a million"));
        assert!(error(LinkChange { rate: Some(1), ..no_change }).contains("8000 bit/s to"));
        assert!(error(LinkChange { udp: Some(UdpPolicy::Throttled(1)), ..no_change }).contains("rate for UDP"));
        assert!(error(LinkChange { mtu: Some(20), ..no_change }).contains("at least 68"));
        assert!(error(LinkChange { mtu: Some(1501), ..no_change }).contains("at most 1500"));
        LinkSettings::default().with_change(&LinkChange { mtu: Some(1500), ..no_change }).unwrap();
        assert!(error(LinkChange { delay_us: Some(u64::MAX), ..no_change }).contains("at most 10 s"));
    }

    #[test]
    fn the_default_queue_is_one_bandwidth_delay_product() {
        let link = LinkSettings { rate: 10_000_000, delay_us: 25_000, ..LinkSettings::default() };
        assert_eq!(link.queue_bytes(), 62_500);
        assert_eq!(LinkSettings { delay_us: 0, ..link }.queue_bytes(), MIN_QUEUE_BYTES);
        assert_eq!(LinkSettings { queue: 3, ..link }.queue_bytes(), 3);
    }

    #[test]
    fn settings_are_printed_as_a_list_of_faults() {
        assert_eq!(LinkSettings::default().to_string(), "0 ms");
        let link = LinkSettings {
            delay_us: 12_500,
            jitter_us: 2_000,
            loss: 0.02,
            burst: 3.0,
            rate: 10_000_000,
            queue: 64_000,
            reorder: 0.005,
            mtu: 1280,
            cut: true,
            udp: UdpPolicy::Throttled(500_000),
            tcp_blocked: true,
            icmp_blocked: true,
        };
        let expected = "12.5 ms, ± 2 ms, 2 % lost, in bursts of 3, 10 Mbit/s, queue 64 kB, 0.5 % overtaken, MTU 1280, \
                    UDP at most 500 kbit/s, TCP blocked, ICMP blocked, CUT";
        assert_eq!(link.to_string(), expected);
    }
}
