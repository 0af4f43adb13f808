//! Limits the responses over UDP, whose source address may be that of a victim.
//!
//! A network beyond its first limit gets only truncated responses, which are no larger than its queries. A real resolver then
//! repeats its query over TCP, where no source can be forged. Networks share a fixed number of counters, so the memory does
//! not depend on who asks.

use std::{
    hash::{BuildHasher, RandomState},
    net::{IpAddr, SocketAddr},
};

/// The limits hold for each window. It is short, so a burst that reaches a limit silences nobody for long.
const WINDOW_MS: u128 = 200;
/// The whole responses for one network. Resolvers cache, so even the largest need fewer.
const WHOLE_FOR_NETWORK: u16 = 40;
/// All responses for one network. So one network cannot take the responses of the others.
const ALL_FOR_NETWORK: u16 = 400;
/// The responses for all networks.
const ALL: u16 = 2000;
const COUNTERS: usize = 1 << 14;
/// Services that answer any datagram: echo, daytime, chargen, time and kpasswd. A response to them could start a loop.
const REFLECTING_PORTS: [u16; 5] = [7, 13, 19, 37, 464];

/// What a query gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Respond,
    Truncate,
    Drop,
}

#[derive(Debug)]
pub(super) struct RateLimit {
    /// Its key is random, so nobody can choose addresses that share the counter of a certain resolver.
    hasher: RandomState,
    window: u128,
    by_network: Vec<u16>,
    total: u16,
}

impl RateLimit {
    pub(super) fn new() -> Self {
        Self { hasher: RandomState::new(), window: 0, by_network: vec![0; COUNTERS], total: 0 }
    }

    /// Counts a query.
    pub(super) fn judge(&mut self, source: SocketAddr, now_ms: u128) -> Verdict {
        if self.window != now_ms / WINDOW_MS {
            self.window = now_ms / WINDOW_MS;
            self.by_network.fill(0);
            self.total = 0;
        }
        let index = self.hasher.hash_one(network_of(source.ip())) as usize % COUNTERS;
        let Some(count) = self.by_network.get_mut(index) else { return Verdict::Drop };
        if *count >= ALL_FOR_NETWORK || self.total >= ALL || REFLECTING_PORTS.contains(&source.port()) {
            return Verdict::Drop;
        }
        *count += 1;
        self.total += 1;
        if *count <= WHOLE_FOR_NETWORK { Verdict::Respond } else { Verdict::Truncate }
    }
}

/// Returns the /24 or the /56 of an address, which is what BIND and NSD count together.
fn network_of(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits() & !0xff,
        IpAddr::V6(address) => address.to_bits() & (u128::MAX << 72),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn count(verdicts: &[Verdict]) -> [usize; 3] {
        let kinds = [Verdict::Respond, Verdict::Truncate, Verdict::Drop];
        kinds.map(|kind| verdicts.iter().filter(|verdict| **verdict == kind).count())
    }

    #[test]
    fn a_network_gets_few_whole_responses_whichever_of_its_addresses_asks() {
        for pattern in ["192.0.2.N:5300", "[::ffff:192.0.2.N]:5300", "[2001:db8:0:1:N::1]:5300"] {
            let mut limit = RateLimit::new();
            let source = |index: u128| pattern.replace('N', &(index % 250).to_string()).parse().unwrap();
            let verdicts: Vec<_> = (0..50_000).map(|index| limit.judge(source(index), index / 50)).collect();
            assert_eq!(count(&verdicts), [200, 1800, 48_000], "{pattern}");
        }
    }

    #[test]
    fn the_flood_of_one_network_leaves_room_for_the_others() {
        let mut limit = RateLimit::new();
        for _ in 0..50_000 {
            limit.judge("192.0.2.1:5300".parse().unwrap(), 0);
        }
        let others: Vec<_> = (0..100).map(|third| limit.judge(([10, 0, third, 1], 5300).into(), 0)).collect();
        // A network may share the counter of the flood by chance.
        assert!(count(&others)[0] >= 95, "{others:?}");
    }

    #[test]
    fn all_networks_together_have_a_limit() {
        let mut limit = RateLimit::new();
        let source = |index: u32| (Ipv4Addr::from_bits(index << 8), 5300).into();
        let verdicts: Vec<_> = (0..50_000).map(|index| limit.judge(source(index), (index / 50).into())).collect();
        assert_eq!(count(&verdicts), [10_000, 0, 40_000]);
    }

    #[test]
    fn a_service_that_answers_everything_gets_no_response() {
        assert_eq!(RateLimit::new().judge("192.0.2.1:19".parse().unwrap(), 0), Verdict::Drop);
    }
}
