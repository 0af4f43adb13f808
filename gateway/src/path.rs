//! Decides the state of the path to a remote cluster from the health of its tunnels (docs/architecture/decisions.md, 26). Time is an
//! argument.
//!
//! A path is up if one of its tunnels is up, and suspect if all are suspect. It is lost once it has been suspect for 3
//! s, or if it has no tunnel any more.

use std::time::{Duration, Instant};

/// A path that is suspect for this time is lost.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// The state of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// New streams may be opened.
    Up,
    /// All tunnels drain: no new streams, open ones continue.
    Draining,
    /// Answers are overdue on all tunnels: no new streams.
    Suspect,
    /// The cluster cannot be reached.
    Lost,
}

impl State {
    /// Returns the name that reports, metrics and commands show.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Draining => "draining",
            Self::Suspect => "suspect",
            Self::Lost => "lost",
        }
    }
}

/// The health of one tunnel. A greater value is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TunnelHealth {
    /// The peer answers in time.
    Up,
    /// An answer is overdue. The tunnel still counts as up, but sidecars send safe requests elsewhere too.
    Overdue,
    /// The peer drains.
    Draining,
    /// An answer is long overdue.
    Suspect,
}

impl TunnelHealth {
    /// Returns true if the tunnel takes new streams.
    #[must_use]
    pub fn is_usable(self) -> bool {
        self <= Self::Overdue
    }
}

/// The path to one cluster.
#[derive(Debug)]
pub struct Path {
    state: State,
    since: Instant,
    determined: bool,
}

impl Path {
    /// Creates the path of a cluster that became known at `now`. It is suspect until its first tunnel is up.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self { state: State::Suspect, since: now, determined: false }
    }

    /// Computes the state from the health of all tunnels. Returns true if it changed.
    pub fn update(&mut self, tunnels: impl IntoIterator<Item = TunnelHealth>, now: Instant) -> bool {
        let health: Vec<_> = tunnels.into_iter().collect();
        let waited = now.saturating_duration_since(self.since) >= LOST_AFTER;
        let state = if health.iter().any(|health| health.is_usable()) {
            State::Up
        } else if health.contains(&TunnelHealth::Draining) {
            State::Draining
        } else if health.is_empty() && !self.determined {
            if waited { State::Lost } else { State::Suspect }
        } else if health.is_empty() || self.state == State::Lost || (self.state == State::Suspect && waited) {
            State::Lost
        } else {
            State::Suspect
        };
        self.determined |= state != State::Suspect;
        if state == self.state {
            return false;
        }
        self.state = state;
        self.since = now;
        true
    }

    /// Extends the time after which a suspect path is lost by the time for which this process was stalled.
    pub fn discount_stall(&mut self, from: Instant, now: Instant) {
        if self.state == State::Suspect {
            self.since += now.saturating_duration_since(from.max(self.since));
        }
    }

    /// Returns the current state.
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns true once the state rests on more than the age of the path. Before that it says nothing about the
    /// cluster.
    #[must_use]
    pub fn is_determined(&self) -> bool {
        self.determined
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_local_stall_does_not_count_towards_a_lost_path() {
        let start = Instant::now();
        let mut path = Path::new(start);
        path.update([TunnelHealth::Up], start);
        path.update([TunnelHealth::Suspect], start + 100 * MS);
        path.discount_stall(start + 200 * MS, start + 3_200 * MS);
        assert!(!path.update([TunnelHealth::Suspect], start + 6_099 * MS));
        assert!(path.update([TunnelHealth::Suspect], start + 6_100 * MS) && path.state() == State::Lost);
        path.discount_stall(start + 6_200 * MS, start + 9_000 * MS);
        assert_eq!(path.state(), State::Lost, "and nothing brings a lost one back but a tunnel");
    }

    #[test]
    fn a_path_has_the_state_of_its_best_tunnel_and_is_lost_after_three_seconds_suspect() {
        let start = Instant::now();
        let mut path = Path::new(start);
        assert!(!path.update([], start + MS) && !path.is_determined());
        assert!(path.update([TunnelHealth::Suspect, TunnelHealth::Up], start + 2 * MS) && path.state() == State::Up);
        assert!(path.update([TunnelHealth::Suspect], start + 1_000 * MS) && path.state() == State::Suspect);
        assert!(!path.update([TunnelHealth::Suspect], start + 3_999 * MS));
        assert!(path.update([TunnelHealth::Suspect], start + 4_000 * MS) && path.state() == State::Lost);
        assert!(!path.update([TunnelHealth::Suspect], start + 4_001 * MS), "a suspect tunnel does not bring it back");
        assert!(path.update([TunnelHealth::Draining], start + 4_002 * MS) && path.state() == State::Draining);
        assert!(path.update([TunnelHealth::Up], start + 4_003 * MS));
        assert!(path.update([], start + 4_004 * MS) && path.state() == State::Lost, "without a tunnel, at once");
        let mut never = Path::new(start);
        assert!(never.update([], start + 3_000 * MS) && never.state() == State::Lost && never.is_determined());
    }
}
