//! Deployments, as the endpoints of a service show them. One begins with the first endpoint of a new version. It ends
//! when that version has replaced another one and all endpoints are healthy, or when it is gone again. If the versions
//! stay side by side, it has ended with the last change of their endpoints.

use std::collections::BTreeMap;

use isthmus_mesh::name::ClusterName;

use crate::{
    api::{Event, EventKind, Level},
    history::journal::Journal,
    summary::{ClusterSummary, Entry},
};

/// Workloads that register this soon after the start of their control plane are not new.
const STARTUP_MS: u64 = 20_000;
/// The number of deployments from one summary.
const MAX_NEW: usize = 50;
/// The number of deployments that are followed at one time. Further ones are moments.
const MAX_RUNNING: usize = 100;
/// The time without a change after which one is over: the default `progressDeadlineSeconds` of Kubernetes.
const PROGRESS_DEADLINE_MS: u64 = 600_000;

/// The deployments that have not ended.
#[derive(Debug, Default)]
pub(crate) struct Rollouts(Vec<Rollout>);

#[derive(Debug)]
struct Rollout {
    key: String,
    cluster: ClusterName,
    service: String,
    version: String,
    /// The versions that the service had.
    before: Vec<String>,
    began_ms: u64,
    changed_ms: u64,
}

impl Rollouts {
    /// Begins and ends the deployments that a cluster's new summary shows. `old` has the entries that it has replaced.
    pub(crate) fn compare(
        &mut self,
        cluster: &ClusterName,
        old: &BTreeMap<&str, &Entry>,
        new: &ClusterSummary,
        at_ms: u64,
        journal: &mut Journal,
    ) {
        if new.status.uptime_ms < STARTUP_MS {
            return;
        }
        let entries = &new.catalog.entries;
        self.0.retain_mut(|rollout| {
            if rollout.cluster != *cluster {
                return true;
            }
            let now = entries.iter().find(|entry| entry.service == rollout.service);
            let before = old.get(rollout.service.as_str()).copied().or(now);
            rollout.follow([before, now], at_ms, journal)
        });
        let known = entries.iter().filter_map(|entry| Some((entry, &old.get(entry.service.as_str())?.versions)));
        let added = known.flat_map(|(entry, before)| {
            let versions = entry.versions.iter().filter(|version| !before.contains(version));
            versions.map(move |version| (entry, before.clone(), version.clone()))
        });
        for (entry, before, version) in added.take(MAX_NEW) {
            let (cluster, service) = (cluster.clone(), entry.service.clone());
            let key = format!("deploy/{cluster}/{service}/{at_ms}/{version}");
            let rollout = Rollout { key, cluster, service, version, before, began_ms: at_ms, changed_ms: at_ms };
            let goes_on = !rollout.is_complete(entry) && self.0.len() < MAX_RUNNING;
            journal.record(&rollout.key, Event { until_ms: goes_on.then_some(None), ..rollout.event() }, at_ms);
            self.0.extend(goes_on.then_some(rollout));
        }
    }

    /// Ends those without progress, and returns the others.
    pub(crate) fn conditions(&mut self, now_ms: u64, journal: &mut Journal) -> Vec<(String, Event)> {
        for quiet in self.0.extract_if(.., |one| now_ms.saturating_sub(one.changed_ms) >= PROGRESS_DEADLINE_MS) {
            journal.amend(&quiet.key, |event| event.until_ms = Some(Some(quiet.changed_ms)));
        }
        self.0.iter().map(|rollout| (rollout.key.clone(), rollout.event())).collect()
    }
}

impl Rollout {
    /// Returns true if it goes on.
    fn follow(&mut self, entries: [Option<&Entry>; 2], at_ms: u64, journal: &mut Journal) -> bool {
        let [before, now] = entries.map(|entry| entry.map(|entry| (entry.healthy, entry.total, &entry.versions)));
        if before != now {
            self.changed_ms = at_ms;
        }
        let [_, entry] = entries;
        let running = entry.filter(|entry| entry.versions.contains(&self.version));
        if running.is_none() {
            let why = "it was removed before it had replaced another version";
            journal.amend(&self.key, |event| (event.level, event.why) = (Level::Notice, why.into()));
        }
        running.is_some_and(|entry| !self.is_complete(entry))
    }

    fn is_complete(&self, entry: &Entry) -> bool {
        entry.versions.len() <= self.before.len().max(1) && entry.healthy == entry.total
    }

    fn event(&self) -> Event {
        let Self { cluster, service, version, before, .. } = self;
        Event {
            at_ms: self.began_ms,
            kind: EventKind::Deploy,
            text: format!("{version} of {service} runs in {cluster}"),
            why: if before.is_empty() { String::new() } else { format!("before: {}", before.join(", ")) },
            cluster: Some(cluster.to_string()),
            service: Some(service.clone()),
            mark: Some(version.clone()),
            ..Event::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::{Catalog, ClusterStatus, Part};

    /// Takes the versions and the healthy ones of three endpoints, one state a minute. The last state stays.
    fn minutes_and_level(states: &[(&str, u32)]) -> (u64, Option<u64>, Level) {
        let (mut rollouts, mut journal, mut last) =
            (Rollouts::default(), Journal::default(), ClusterSummary::default());
        for minute in 0..20 {
            let ((versions, healthy), now_ms) = (states[minute.min(states.len() - 1)], minute as u64 * 60_000);
            let versions = versions.split(' ').map(Into::into).collect();
            let entries = vec![Entry { service: "shop/cart".into(), healthy, total: 3, versions, ..Entry::default() }];
            let summary = ClusterSummary {
                status: Part::new(ClusterStatus { uptime_ms: STARTUP_MS, ..ClusterStatus::default() }),
                catalog: Part::new(Catalog { entries, ..Catalog::default() }),
                ..ClusterSummary::default()
            };
            let old = last.catalog.entries.iter().map(|entry| (entry.service.as_str(), entry)).collect();
            rollouts.compare(&"east".parse().unwrap(), &old, &summary, now_ms, &mut journal);
            let conditions = rollouts.conditions(now_ms, &mut journal);
            journal.set_conditions(conditions, true, now_ms);
            last = summary;
        }
        let [event] = &journal.since(0)[..] else { panic!("{journal:?}") };
        (event.at_ms / 60_000, event.until_ms.map(|until| until.unwrap() / 60_000), event.level)
    }

    #[test]
    fn a_deployment_ends_when_it_is_complete_rolled_back_or_without_progress() {
        assert_eq!(minutes_and_level(&[("a", 3), ("a b", 3), ("b", 2), ("b", 3)]), (1, Some(3), Level::Info));
        assert_eq!(minutes_and_level(&[("a", 3), ("a b", 2), ("a", 3)]), (1, Some(2), Level::Notice));
        assert_eq!(minutes_and_level(&[("a", 3), ("a b", 2), ("a b", 3)]), (1, Some(2), Level::Info));
        assert_eq!(minutes_and_level(&[("a", 3), ("b", 3)]), (1, None, Level::Info));
    }
}
