//! The moments between two states: deployments, edits of policies, and changes of the federation.

use std::collections::BTreeMap;

use isthmus_core::{name::ClusterName, resource::policy::PublishedPolicy};

use crate::{
    api::{Event, EventKind, Federation, Policy},
    state::Member,
    summary::Summary,
    views::policies,
};

/// Workloads that register this soon after the start of their control plane are not new.
const STARTUP_MS: u64 = 20_000;
/// The number of deployments from one summary.
const MAX_DEPLOYMENTS: usize = 50;

/// Returns the versions that are new in a cluster.
pub(crate) fn deployments(cluster: &ClusterName, [old, new]: [&Summary; 2], at_ms: u64) -> Vec<(String, Event)> {
    if old.catalog.is_same(&new.catalog) || new.status.uptime_ms < STARTUP_MS {
        return vec![];
    }
    let before: BTreeMap<_, _> = old.catalog.entries.iter().map(|entry| (&entry.service, &entry.versions)).collect();
    let known = new.catalog.entries.iter().filter_map(|entry| Some((entry, *before.get(&entry.service)?)));
    let events = known.flat_map(|(entry, before)| {
        entry.versions.iter().filter(|version| !before.contains(version)).map(move |version| {
            let event = Event {
                at_ms,
                kind: EventKind::Deploy,
                text: format!("{version} of {} runs in {cluster}", entry.service),
                why: if before.is_empty() { String::new() } else { format!("before: {}", before.join(", ")) },
                cluster: Some(cluster.to_string()),
                service: Some(entry.service.clone()),
                mark: Some(version.clone()),
                ..Event::default()
            };
            (format!("deploy/{cluster}/{}/{at_ms}/{version}", entry.service), event)
        })
    });
    events.take(MAX_DEPLOYMENTS).collect()
}

/// Returns the policies of a cluster that were created, edited or deleted.
pub(crate) fn policy_edits(before: &[PublishedPolicy], member: &Member, now_ms: u64) -> Vec<(String, Event)> {
    if before == member.policies {
        return vec![];
    }
    let cluster = &member.name;
    let event = |policy: &PublishedPolicy, verb: &str, at_ms: u64, why: String| {
        let text = format!("Policy {}/{} {verb}", policy.namespace, policy.name);
        let (key, cluster, mark) =
            (format!("{cluster}/{at_ms}/{text}"), Some(cluster.to_string()), Some("policy".into()));
        (key, Event { at_ms, kind: EventKind::Policy, text, why, cluster, mark, ..Event::default() })
    };
    let mut before: BTreeMap<_, _> = before.iter().map(|policy| ([&policy.namespace, &policy.name], policy)).collect();
    let mut events = vec![];
    for policy in &member.policies {
        match before.remove(&[&policy.namespace, &policy.name]) {
            None => events.push(event(policy, "created", policy.created_ms, String::new())),
            Some(old) if old.spec != policy.spec => {
                let why = differences([old, policy].map(|policy| policies::describe(cluster, policy)));
                events.push(event(policy, "edited", now_ms, why));
            }
            Some(_) => {}
        }
    }
    events.extend(before.into_values().map(|policy| event(policy, "deleted", now_ms, String::new())));
    events
}

fn differences(policies: [Policy; 2]) -> String {
    let [old, new] = policies
        .map(|one| [one.priorities.join(", then "), one.leaves_when, one.limits, one.failback, one.when_nothing]);
    let fields = ["priorities", "triggers", "limits", "failback", "without a healthy endpoint"].into_iter();
    let changed = fields.zip(old.into_iter().zip(new)).filter(|(_, (old, new))| old != new);
    changed.map(|(field, (old, new))| format!("{field}: {new} (was: {old})")).collect::<Vec<_>>().join("; ")
}

/// Returns the new changes of members and tokens.
pub(crate) fn federation_changes(before: Option<&Federation>, now: Option<&Federation>) -> Vec<(String, Event)> {
    let changes = now.into_iter().flat_map(|federation| federation.changes.iter().rev());
    let new = changes.filter(|change| before.is_none_or(|before| !before.changes.contains(change)));
    let events = new.map(|change| {
        let (text, cluster) = (change.text.clone(), Some(change.cluster.clone()).filter(|name| !name.is_empty()));
        let event = Event {
            at_ms: change.at_ms,
            kind: EventKind::Federation,
            text,
            by: Some(change.by.clone()),
            cluster,
            ..Event::default()
        };
        (format!("federation/{}/{}", change.revision, change.text), event)
    });
    events.collect()
}
