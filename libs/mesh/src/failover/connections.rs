//! Counts open connections, and decides when one is closed so that its client reconnects to another cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The open connections and long streams to a service in one cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OpenCount {
    /// All of them.
    pub open: u32,
    /// Those whose client has chosen the pod, so that they cannot move.
    pub to_pods: u32,
}

impl std::ops::AddAssign for OpenCount {
    fn add_assign(&mut self, other: Self) {
        self.open = self.open.saturating_add(other.open);
        self.to_pods = self.to_pods.saturating_add(other.to_pods);
    }
}

/// The turn of one connection to be closed. Turns begin at random in the first half of the allowed time, so that the
/// clients of all proxies do not reconnect together. Each turn lasts half of that time, and waits for a quiet moment.
#[derive(Clone, Copy, Debug)]
pub struct Turn {
    since: Duration,
    position: f64,
}

impl Turn {
    /// Draws the turn of a connection whose cluster the traffic has just left.
    #[must_use]
    pub fn new(now: Duration, random: u32) -> Self {
        Self { since: now, position: f64::from(random) / f64::from(u32::MAX) }
    }

    /// Returns true if the connection is closed now. `over` is the time allowed for all connections.
    #[must_use]
    pub fn is_due(self, now: Duration, over: Duration, is_quiet: bool) -> bool {
        let halves = if is_quiet { self.position } else { self.position + 1.0 };
        now.saturating_sub(self.since).as_secs_f64() >= over.as_secs_f64() * halves / 2.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_connections_close_in_the_first_half_and_busy_ones_in_the_second() {
        let seconds = Duration::from_secs;
        let closed = |after: u64, is_quiet| {
            let turns = (1..=100).map(|index| Turn::new(seconds(7), u32::MAX / 100 * index));
            turns.filter(|turn| turn.is_due(seconds(7 + after), seconds(20), is_quiet)).count()
        };
        assert_eq!([0, 5, 10].map(|after| closed(after, true)), [0, 50, 100]);
        assert_eq!([10, 15, 20].map(|after| closed(after, false)), [0, 50, 100]);
    }
}
