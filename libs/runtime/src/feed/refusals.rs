//! Collects refused connections for the next report to control. Anybody can cause them, so their number is limited.

use std::{fmt::Display, sync::Arc};

use isthmus_wire::feed::RefusedConnections;
use parking_lot::Mutex;

/// The number of different refusals in one report. Further ones are counted together.
const MAX_REFUSALS: usize = 8;
/// The number of characters of a reason.
const MAX_REASON: usize = 300;

/// The connections that were refused since the last report. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct RefusalLog(Arc<Mutex<Vec<RefusedConnections>>>);

impl RefusalLog {
    /// Counts a connection. `peer` is a proven identity or an IP address.
    pub fn record(&self, peer: impl Display, reason: &str) {
        let mut peer = peer.to_string();
        let mut reason = reason.chars().take(MAX_REASON).collect::<String>();
        let mut refusals = self.0.lock();
        if refusals.len() >= MAX_REFUSALS && !refusals.iter().any(|one| one.peer == peer && one.reason == reason) {
            peer = "other clients".into();
            reason = "various reasons".into();
        }
        match refusals.iter_mut().find(|one| one.peer == peer && one.reason == reason) {
            Some(known) => known.count += 1,
            None => refusals.push(RefusedConnections { peer, reason, count: 1 }),
        }
    }

    /// Returns the refusals and forgets them.
    #[must_use]
    pub fn take(&self) -> Vec<RefusedConnections> {
        std::mem::take(&mut self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_beyond_the_limit_are_counted_together() {
        let log = RefusalLog::default();
        (0..100).chain([0]).for_each(|peer| log.record(peer, "no certificate"));
        let counts: Vec<_> = log.take().iter().map(|refusal| refusal.count).collect();
        assert_eq!(counts, [2, 1, 1, 1, 1, 1, 1, 1, 92]);
        assert!(log.take().is_empty());
    }
}
