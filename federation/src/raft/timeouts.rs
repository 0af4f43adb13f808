//! The time limits of Raft. The configured [`Timing`] suits members that are close to each other, and each limit grows
//! with the round trip that the sessions measure.

use std::time::Duration;

use openraft::Membership;

use super::Node;
use crate::config::{Timing, WRITE_TIMEOUT};

/// A longer round trip counts as this one, so that a member that answers late cannot stretch the limits without end.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(3);
/// A call has time for this many round trips: its own, and the recovery of a lost packet.
const ROUND_TRIPS_PER_CALL: u32 = 3;
/// An election takes this many round trips: the pre-vote, the vote and the first heartbeat.
const ROUND_TRIPS_PER_ELECTION: u32 = 3;
/// Two voters split the vote if they start within half a round trip. With timeouts that spread over this many round trips,
/// that happens in one election of six.
const ROUND_TRIPS_OF_SPREAD: u32 = 6;
/// A write takes this many round trips: to the leader, for the append in flight, for its own, and for the commit.
const ROUND_TRIPS_PER_WRITE: u32 = 4;

fn round_trips(count: u32, round_trip: Duration) -> Duration {
    round_trip.min(MAX_ROUND_TRIP) * count
}

impl Timing {
    /// Returns the interval between heartbeats.
    #[must_use]
    pub fn heartbeat_interval(self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    /// Returns the time that a member has to answer a small append.
    #[must_use]
    pub fn append_timeout(self, round_trip: Duration) -> Duration {
        self.heartbeat_interval() + round_trips(ROUND_TRIPS_PER_CALL, round_trip)
    }

    /// Returns the time that a member has to answer a request for its vote.
    #[must_use]
    pub fn vote_timeout(self, round_trip: Duration) -> Duration {
        Duration::from_millis(self.election_min_ms) + round_trips(ROUND_TRIPS_PER_CALL, round_trip)
    }

    /// Returns the time after a leader's last call in which its followers vote for nobody else. It ends when the first
    /// of them may start an election.
    #[must_use]
    pub fn leader_lease_ms(self) -> u64 {
        self.election_max_ms.saturating_add(self.election_min_ms)
    }

    /// Returns the time that a voter waits before it starts an election. `random` is between 0 and 1.
    #[must_use]
    pub fn election_timeout(self, had_leader: bool, quorum_round_trip: Duration, random: f64) -> Duration {
        let min = Duration::from_millis(self.election_min_ms);
        let max = Duration::from_millis(self.election_max_ms);
        let shortest = min.max(round_trips(ROUND_TRIPS_PER_ELECTION, quorum_round_trip));
        let spread = max.saturating_sub(min).max(round_trips(ROUND_TRIPS_OF_SPREAD, quorum_round_trip));
        let timeout = shortest + spread.mul_f64(random);
        if had_leader { max + timeout } else { timeout }
    }
}

/// Returns the time in which a write has to be committed, for the longest round trip to a voter.
#[must_use]
pub fn write_timeout(round_trip: Duration) -> Duration {
    WRITE_TIMEOUT + round_trips(ROUND_TRIPS_PER_WRITE, round_trip)
}

/// Returns the round trip within which a majority of the voters answers the member `local`. One distant voter therefore
/// slows down only its own elections. Voters without a known round trip are left out.
pub fn quorum_round_trip(
    membership: &Membership<u64, Node>,
    local: u64,
    round_trip: impl Fn(&str) -> Option<Duration>,
) -> Duration {
    let of_voter = |id: &u64| {
        if *id == local { Some(Duration::ZERO) } else { round_trip(&membership.get_node(id)?.cluster) }
    };
    let of_sets = membership.get_joint_config().iter().filter_map(|voters| {
        let mut known: Vec<_> = voters.iter().filter_map(of_voter).collect();
        known.sort_unstable();
        known.get(voters.len() / 2).or(known.last()).copied()
    });
    of_sets.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    const TIMING: Timing = Timing { heartbeat_ms: 150, election_min_ms: 600, election_max_ms: 1200 };

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn limits_grow_with_the_round_trip_up_to_a_bound() {
        assert_eq!([0, 600, 60_000].map(|trip| TIMING.append_timeout(ms(trip))), [150, 1950, 9150].map(ms));
        assert_eq!([0, 600].map(|trip| write_timeout(ms(trip))), [4000, 6400].map(ms));
        let range = |trip| [0.0, 1.0].map(|random| TIMING.election_timeout(false, ms(trip), random));
        assert_eq!(range(80), [600, 1200].map(ms));
        assert_eq!(range(600), [1800, 5400].map(ms));
    }

    #[test]
    fn no_election_starts_before_the_lease_of_the_leader_ends() {
        assert_eq!(TIMING.election_timeout(true, Duration::ZERO, 0.0), ms(TIMING.leader_lease_ms()));
    }

    #[test]
    fn the_nearest_majority_decides_the_round_trip_of_an_election() {
        let nodes = [(1, "local"), (2, "near"), (3, "far")].map(|(id, cluster)| (id, Node { cluster: cluster.into() }));
        let membership = Membership::new(vec![BTreeSet::from([1, 2, 3])], BTreeMap::from(nodes)).unwrap();
        let with = |known: &[(&str, u64)]| {
            let round_trip = |cluster: &str| known.iter().find(|(name, _)| *name == cluster).map(|(_, trip)| ms(*trip));
            quorum_round_trip(&membership, 1, round_trip)
        };
        assert_eq!(with(&[("near", 30), ("far", 600)]), ms(30));
        assert_eq!(with(&[("far", 600)]), ms(600));
        assert_eq!(with(&[]), Duration::ZERO);
    }
}
