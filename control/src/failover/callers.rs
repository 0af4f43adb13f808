//! Divides the callers of a service into groups, whose reports are counted apart ([`isthmus_mesh::failover::window`]).
//!
//! All proxies of one identity are in one group if other identities call the service too: a workload decides only about
//! requests of its own, however many streams it opens. If only one identity calls, its proxies are divided.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{failover::window::GROUPS, failover_policy::MAX_WINDOW};

/// A proxy that reports.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// The identity in its certificate.
    pub identity: &'a str,
    /// Its name.
    pub proxy: &'a str,
}

/// A proxy whose identity is not known.
impl<'a> From<&'a str> for Caller<'a> {
    fn from(proxy: &'a str) -> Self {
        Self { identity: "", proxy }
    }
}

/// The recent callers of one service.
#[derive(Debug, Default)]
pub(super) struct Callers {
    identities: Members,
    proxies: Members,
}

impl Callers {
    /// Returns the group of a caller that reports now.
    pub(super) fn group_of(&mut self, caller: &Caller<'_>, now: Duration) -> usize {
        let by_identity = self.identities.group_of(caller.identity, now);
        if self.identities.0.len() > 1 {
            self.proxies = Members::default();
            return by_identity;
        }
        self.proxies.group_of(caller.proxy, now)
    }
}

/// The group of each member, and when it last reported.
#[derive(Debug, Default)]
struct Members(BTreeMap<String, (usize, Duration)>);

impl Members {
    /// Returns the group of a member. A new one joins the smallest group, and those that have not reported for the longest
    /// window are forgotten.
    fn group_of(&mut self, name: &str, now: Duration) -> usize {
        if let Some((group, reported_at)) = self.0.get_mut(name) {
            *reported_at = now;
            return *group;
        }
        self.0.retain(|_, (_, reported_at)| now.saturating_sub(*reported_at) <= MAX_WINDOW);
        let size = |group: &usize| self.0.values().filter(|(other, _)| other == group).count();
        let group = (0..GROUPS).min_by_key(size).unwrap_or_default();
        self.0.insert(name.to_owned(), (group, now));
        group
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_is_in_one_group_however_many_names_it_uses_unless_it_is_the_only_one() {
        let mut callers = Callers::default();
        let now = Duration::from_secs(1);
        let mut group_of = |identity, proxy, now| callers.group_of(&Caller { identity, proxy }, now);
        assert_eq!(["a-1", "a-2", "a-3", "a-4", "a-1"].map(|proxy| group_of("a", proxy, now)), [0, 1, 2, 0, 0]);
        assert_eq!(["b-1", "b-2", "b-3"].map(|proxy| group_of("b", proxy, now)), [1, 1, 1]);
        assert_eq!(["a-1", "a-2", "a-3"].map(|proxy| group_of("a", proxy, now)), [0, 0, 0]);
        let later = now + 2 * MAX_WINDOW;
        group_of("a", "a-1", later);
        group_of("c", "c-1", later);
        assert_eq!(group_of("b", "b-1", later), 2, "it was forgotten");
    }
}
