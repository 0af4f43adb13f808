//! All links of a network. The router asks them about each packet; commands and tests change them while the network
//! runs.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use isthmus_mesh::name::ClusterName;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use super::counts::PacketCounts;
use super::{
    link::{DropReason, Link, Packet, PacketOutcome},
    settings::{LinkChange, LinkSettings},
};

/// A cluster as the end of links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkEnd {
    /// Its name.
    pub name: ClusterName,
    /// Its number in the address plan.
    pub number: u8,
}

/// State of one direction of a link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinkRow {
    /// The sending cluster.
    pub from: ClusterName,
    /// The receiving cluster.
    pub to: ClusterName,
    /// Its settings.
    pub settings: LinkSettings,
    /// True if the settings differ from the initial ones.
    #[serde(rename = "changed")]
    pub is_changed: bool,
    /// Its packet counters.
    pub counts: PacketCounts,
    /// Seed of the network.
    #[serde(default)]
    pub seed: u64,
}

/// Selects links: all, those of one cluster, or those between two clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkSelector {
    /// One end; `None` selects all links.
    #[serde(rename = "one")]
    pub cluster: Option<ClusterName>,
    /// The other end; `None` selects the links to all other clusters.
    #[serde(rename = "other")]
    pub peer: Option<ClusterName>,
    /// Selects only the direction from `cluster` to `peer`.
    #[serde(default)]
    pub one_way: bool,
}

struct LinkState {
    link: Link,
    initial: LinkSettings,
    counts: PacketCounts,
}

/// All links of a network.
pub struct Links {
    started_at: Instant,
    seed: u64,
    ends: Vec<LinkEnd>,
    links: Mutex<BTreeMap<(u8, u8), LinkState>>,
}

impl Links {
    /// Creates a link in each direction between any two clusters; `seed` determines all random decisions.
    #[must_use]
    pub fn new(seed: u64, ends: Vec<LinkEnd>, initial_settings: impl Fn(&LinkEnd, &LinkEnd) -> LinkSettings) -> Self {
        let mut links = BTreeMap::new();
        for from in &ends {
            for to in ends.iter().filter(|to| to.number != from.number) {
                let link_seed = seed ^ (u64::from(from.number) << 40) ^ (u64::from(to.number) << 48);
                let initial = initial_settings(from, to);
                let link = Link::new(link_seed, initial);
                links.insert((from.number, to.number), LinkState { link, initial, counts: PacketCounts::default() });
            }
        }
        Self { started_at: Instant::now(), seed, ends, links: Mutex::new(links) }
    }

    /// Time since the start, as used by all links.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Sends a packet from one cluster to another; `None` if there is no such link.
    pub(super) fn send(&self, now: Duration, from: u8, to: u8, packet: Packet) -> Option<PacketOutcome> {
        let mut links = self.links.lock();
        let state = links.get_mut(&(from, to))?;
        let outcome = state.link.send(now, packet);
        let counter = match outcome {
            PacketOutcome::ArrivesAt(_) => &mut state.counts.in_flight,
            PacketOutcome::Dropped(reason) => state.counts.drop_counter(reason),
        };
        *counter += 1;
        Some(outcome)
    }

    /// Counts a packet that was dropped before it reached its link.
    pub(super) fn count_drop(&self, from: u8, to: u8, reason: DropReason) {
        if let Some(state) = self.links.lock().get_mut(&(from, to)) {
            *state.counts.drop_counter(reason) += 1;
        }
    }

    /// Called when a packet arrives; returns whether it may be delivered. Cutting a link also drops the packets in
    /// flight.
    pub(super) fn complete_transit(&self, from: u8, to: u8) -> bool {
        let mut links = self.links.lock();
        let Some(state) = links.get_mut(&(from, to)) else { return false };
        state.counts.in_flight = state.counts.in_flight.saturating_sub(1);
        if state.link.settings().cut {
            state.counts.cut += 1;
            return false;
        }
        true
    }

    /// Counts a packet after the attempt to write it to the device.
    pub(super) fn count_delivery(&self, from: u8, to: u8, bytes: usize, is_delivered: bool) {
        let mut links = self.links.lock();
        let Some(LinkState { counts, .. }) = links.get_mut(&(from, to)) else { return };
        if is_delivered {
            counts.delivered += 1;
            counts.delivered_bytes += bytes as u64;
        } else {
            counts.undelivered += 1;
        }
    }

    /// MTU of a link.
    pub(super) fn max_packet_bytes(&self, from: u8, to: u8) -> u16 {
        self.links.lock().get(&(from, to)).map_or(u16::MAX, |state| state.link.settings().max_packet_bytes())
    }

    /// Changes all selected links, or none of them after an error. Returns the number of directions.
    ///
    /// # Errors
    /// Fails if a cluster does not exist, or if a setting is out of range.
    pub fn change(&self, selector: &LinkSelector, change: &LinkChange) -> Result<usize> {
        self.update_settings(selector, |state| state.link.settings().with_change(change))
    }

    /// Resets the selected links to their initial settings.
    ///
    /// # Errors
    /// Fails if a cluster does not exist.
    pub fn heal(&self, selector: &LinkSelector) -> Result<usize> {
        self.update_settings(selector, |state| Ok(state.initial))
    }

    fn update_settings(
        &self,
        selector: &LinkSelector,
        new_settings: impl Fn(&LinkState) -> Result<LinkSettings>,
    ) -> Result<usize> {
        let selected = self.select(selector)?;
        let now = self.now();
        let mut links = self.links.lock();
        let new = selected.iter().filter_map(|pair| links.get(pair)).map(new_settings).collect::<Result<Vec<_>>>()?;
        for (pair, settings) in selected.iter().zip(new) {
            if let Some(state) = links.get_mut(pair) {
                state.link.update_settings(now, settings);
            }
        }
        Ok(selected.len())
    }

    fn select(&self, selector: &LinkSelector) -> Result<Vec<(u8, u8)>> {
        let (first, other) =
            (self.cluster_number(selector.cluster.as_ref())?, self.cluster_number(selector.peer.as_ref())?);
        if first.is_none() && (other.is_some() || selector.one_way) {
            bail!("a single direction needs the cluster that sends; name it");
        }
        if first.is_some() && first == other {
            bail!(
                "a link connects two clusters; name one other than {}",
                selector.cluster.as_ref().map_or("", |n| n.as_str())
            );
        }
        let matches =
            |from: u8, to: u8| first.is_none_or(|first| first == from) && other.is_none_or(|other| other == to);
        let links = self.links.lock();
        let directions = links.keys().copied();
        Ok(directions.filter(|(from, to)| matches(*from, *to) || !selector.one_way && matches(*to, *from)).collect())
    }

    fn cluster_number(&self, name: Option<&ClusterName>) -> Result<Option<u8>> {
        let Some(name) = name else { return Ok(None) };
        match self.ends.iter().find(|end| end.name == *name) {
            Some(end) => Ok(Some(end.number)),
            None => {
                let names = self.ends.iter().map(|end| end.name.as_str()).collect::<Vec<_>>().join(", ");
                bail!("no cluster {name} in this network; its clusters are {names}")
            }
        }
    }

    /// Returns the state of every direction.
    #[must_use]
    pub fn rows(&self) -> Vec<LinkRow> {
        let name = |number: u8| self.ends.iter().find(|end| end.number == number).map(|end| end.name.clone());
        let links = self.links.lock();
        let row = |(&(from, to), state): (&(u8, u8), &LinkState)| {
            let settings = *state.link.settings();
            let is_changed = settings != state.initial;
            Some(LinkRow {
                from: name(from)?,
                to: name(to)?,
                settings,
                is_changed,
                counts: state.counts,
                seed: self.seed,
            })
        };
        links.iter().filter_map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wan::link::Protocol;

    fn links() -> Links {
        let end = |(name, number): (&str, u8)| LinkEnd { name: name.parse().unwrap(), number };
        let settings = |_: &LinkEnd, _: &LinkEnd| LinkSettings { delay_us: 5, ..LinkSettings::default() };
        Links::new(1, [("east", 1), ("west", 2), ("north", 3)].map(end).to_vec(), settings)
    }

    fn scope(first: &str, other: &str, one_way: bool) -> LinkSelector {
        let name = |text: &str| (!text.is_empty()).then(|| text.parse().unwrap());
        LinkSelector { cluster: name(first), peer: name(other), one_way }
    }

    fn cut(links: &Links) -> Vec<String> {
        let cut = links.rows().into_iter().filter(|row| row.settings.cut);
        cut.map(|row| format!("{}>{}", row.from, row.to)).collect()
    }

    #[test]
    fn a_selector_matches_a_pair_one_direction_a_cluster_or_all_links() {
        let links = links();
        let after = |scope| {
            links.heal(&LinkSelector::default()).unwrap();
            links.change(&scope, &LinkChange::cut()).unwrap();
            cut(&links)
        };
        assert_eq!(after(scope("west", "east", false)), ["east>west", "west>east"]);
        assert_eq!(after(scope("west", "east", true)), ["west>east"]);
        assert_eq!(after(scope("north", "", false)), ["east>north", "west>north", "north>east", "north>west"]);
        assert_eq!(after(scope("north", "", true)), ["north>east", "north>west"]);
        assert_eq!(after(scope("", "", false)).len(), 6);
        links.heal(&scope("west", "", false)).unwrap();
        assert_eq!(cut(&links), ["east>north", "north>east"]);
        assert_eq!(links.rows()[0].settings, LinkSettings { delay_us: 5, ..LinkSettings::default() });
    }

    #[test]
    fn an_unknown_cluster_is_an_error_that_lists_all_and_nothing_changes() {
        let links = links();
        let refused = |scope, change| links.change(&scope, &change).unwrap_err().to_string();
        assert_eq!(
            refused(scope("west", "south", false), LinkChange::cut()),
            "no cluster south in this network; its clusters are east, west, north"
        );
        assert!(refused(scope("west", "west", false), LinkChange::cut()).contains("name one other"));
        assert!(refused(scope("", "", true), LinkChange::cut()).contains("name it"));
        refused(LinkSelector::default(), LinkChange { loss: Some(3.0), cut: Some(true), ..LinkChange::default() });
        assert!(cut(&links).is_empty());
    }

    #[test]
    fn every_packet_is_counted_once_and_a_cut_drops_those_in_flight() {
        let links = links();
        let packet = Packet { bytes: 100, protocol: Protocol::Tcp };
        let count = || links.rows()[0].counts;
        assert!(matches!(links.send(Duration::ZERO, 1, 2, packet), Some(PacketOutcome::ArrivesAt(_))));
        assert!(matches!(links.send(Duration::ZERO, 1, 2, packet), Some(PacketOutcome::ArrivesAt(_))));
        assert_eq!(count().in_flight, 2);
        assert!(links.complete_transit(1, 2));
        links.count_delivery(1, 2, 100, true);
        links.change(&scope("east", "west", true), &LinkChange::cut()).unwrap();
        assert!(!links.complete_transit(1, 2));
        links.send(Duration::ZERO, 1, 2, packet).unwrap();
        assert_eq!(count(), PacketCounts { delivered: 1, delivered_bytes: 100, cut: 2, ..PacketCounts::default() });
        assert!(links.send(Duration::ZERO, 1, 9, packet).is_none());
    }

    #[test]
    fn packets_dropped_outside_of_links_are_counted() {
        let links = links();
        [DropReason::Overrun, DropReason::ClosedPort, DropReason::SpoofedSource]
            .into_iter()
            .for_each(|reason| links.count_drop(1, 2, reason));
        links.send(Duration::ZERO, 1, 2, Packet { bytes: 100, protocol: Protocol::Tcp });
        assert!(links.complete_transit(1, 2));
        links.count_delivery(1, 2, 100, false);
        let row = &links.rows()[0];
        assert_eq!(
            row.counts,
            PacketCounts { overrun: 1, closed_port: 1, spoofed_source: 1, undelivered: 1, ..PacketCounts::default() }
        );
        assert_eq!(row.seed, 1);
    }
}
