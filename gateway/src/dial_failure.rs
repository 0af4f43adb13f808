//! Keeps the last reason for which each remote gateway could not be reached.

use std::collections::BTreeMap;

use crate::transport::Transport;

/// The most characters of a reason. Part of it may come from an untrusted peer.
const MAX_LENGTH: usize = 400;

/// The reason for which there is no tunnel to a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialFailure {
    reason: String,
    refused: bool,
}

impl DialFailure {
    /// Nothing answered.
    #[must_use]
    pub fn no_answer(reason: &str) -> Self {
        Self { reason: one_line(reason), refused: false }
    }

    /// The peer answered, and one side refused the other. This says more than a missing answer.
    #[must_use]
    pub fn refusal(reason: &str) -> Self {
        Self { reason: one_line(reason), refused: true }
    }

    /// Returns the reason as one line.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

fn one_line(text: &str) -> String {
    let plain = |char: char| if char.is_control() { ' ' } else { char };
    let mut all = text.chars().map(plain);
    let mut line: String = all.by_ref().take(MAX_LENGTH).collect();
    if all.next().is_some() {
        line.push('…');
    }
    line
}

/// The last failure of each way to a cluster: of each address with each transport.
#[derive(Debug, Default)]
pub struct DialFailures(BTreeMap<(Transport, String), DialFailure>);

impl DialFailures {
    /// Replaces the last failure of a way; `None` once it has a tunnel or is no longer dialled.
    pub fn set(&mut self, transport: Transport, gateway: &str, failure: Option<DialFailure>) {
        let way = (transport, gateway.to_owned());
        match failure {
            Some(failure) => drop(self.0.insert(way, failure)),
            None => drop(self.0.remove(&way)),
        }
    }

    /// Returns true if the last attempt on a way has failed.
    pub(crate) fn contains(&self, transport: Transport, gateway: &str) -> bool {
        self.0.contains_key(&(transport, gateway.to_owned()))
    }

    /// Returns one reason for a transport: a refusal if there is one.
    #[must_use]
    pub fn of(&self, transport: Transport) -> Option<&DialFailure> {
        let failures = self.0.iter().filter(|((failed, _), _)| *failed == transport);
        failures.map(|(_, failure)| failure).min_by_key(|failure| !failure.refused)
    }

    /// Returns a refusal if there is one, and else a reason for each transport. It stays the same as long as the failures
    /// do.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        let failures: Vec<_> = Transport::ALL.into_iter().filter_map(|transport| self.of(transport)).collect();
        if let Some(refusal) = failures.iter().find(|failure| failure.refused) {
            return Some(refusal.reason.clone());
        }
        let mut reasons: Vec<_> = failures.into_iter().map(DialFailure::reason).collect();
        reasons.dedup();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_shown_before_missing_answers_and_only_while_its_way_fails() {
        let mut failures = DialFailures::default();
        assert_eq!(failures.summary(), None);
        failures.set(Transport::Tcp, "a", Some(DialFailure::no_answer("a does not answer over TCP")));
        failures.set(Transport::Quic, "a", Some(DialFailure::no_answer("a does not answer over UDP")));
        failures.set(Transport::Quic, "b", Some(DialFailure::refusal("is a clock wrong?")));
        assert_eq!(failures.summary().unwrap(), "is a clock wrong?");
        failures.set(Transport::Quic, "b", None);
        assert_eq!(failures.summary().unwrap(), "a does not answer over UDP; a does not answer over TCP");
        failures.set(Transport::Quic, "a", Some(DialFailure::no_answer("the tunnel ended")));
        failures.set(Transport::Tcp, "a", None);
        assert_eq!(failures.summary().unwrap(), "the tunnel ended");
    }

    #[test]
    fn text_from_a_peer_becomes_one_short_line() {
        let reason = |text: &str| DialFailure::refusal(text).reason;
        assert_eq!(reason("a\u{1b}[2Jb\nc"), "a [2Jb c");
        assert_eq!(reason(&"é".repeat(MAX_LENGTH)), "é".repeat(MAX_LENGTH));
        assert_eq!(reason(&"é".repeat(MAX_LENGTH + 9)), format!("{}…", "é".repeat(MAX_LENGTH)));
    }
}
