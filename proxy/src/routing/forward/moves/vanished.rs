//! Tells a server that has vanished from an outage, which a stream has to outlast.
//!
//! The remote gateway ends a leg in order when its connection with the server's proxy breaks, as it does after 45 s of silence.
//! If that proxy then answers no new leg either, the link works and the server is gone.

use std::time::Duration;

use tokio::time::Instant;

use super::new_leg::LegError;

/// The time in which a proxy that is only busy answers one of several attempts.
const PATIENCE: Duration = Duration::from_secs(3);

/// Follows the failed attempts to repair one stream.
#[derive(Default)]
pub(super) struct Vanished {
    unanswered_since: Option<Instant>,
}

impl Vanished {
    /// Notes a failed attempt. Returns true if the server has vanished.
    pub(super) fn observe(&mut self, has_leg_ended: bool, error: &LegError, now: Instant) -> bool {
        let is_unanswered = has_leg_ended && matches!(error, LegError::Unanswered(_));
        self.unanswered_since = is_unanswered.then(|| self.unanswered_since.unwrap_or(now));
        self.unanswered_since.is_some_and(|since| now >= since + PATIENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_vanished_if_its_leg_has_ended_and_only_it_fails_the_repairs() {
        let start = Instant::now();
        let gives_up_at = |has_leg_ended, link_fails_at| {
            let mut vanished = Vanished::default();
            (0..60).find(|second| {
                let error =
                    if *second == link_fails_at { LegError::NoPath } else { LegError::Unanswered(String::new()) };
                vanished.observe(has_leg_ended, &error, start + Duration::from_secs(*second))
            })
        };
        assert_eq!(gives_up_at(true, 60), Some(3));
        assert_eq!(gives_up_at(true, 2), Some(6));
        assert_eq!(gives_up_at(false, 60), None);
    }
}
