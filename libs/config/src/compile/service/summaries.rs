//! What the local cluster publishes of a service that it exports.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    hash::fnv1a,
    model::{Endpoint, EndpointState},
    name::{ServiceName, SpiffeId},
    split::MAX_PARTS,
    statement::{Content, Export, StateCount, Summary},
};

use super::export::LocalExport;
use crate::{
    compile::{draft::Draft, statements::is_ignored_label},
    resource::rollout::POD_HASH_LABEL,
};

/// Returns the export of a service and the summaries of its endpoints.
pub(super) fn export_contents(name: &ServiceName, draft: &Draft, local: &LocalExport) -> Vec<Content> {
    let export = Export {
        service: name.clone(),
        ports: draft.ports.clone(),
        consumers: local.consumers.clone(),
        labels: draft.labels.clone(),
        capacity: draft.capacity,
        details: Some(Box::new(local.details.clone())),
    };
    let mut contents = vec![Content::Export(export)];
    contents.extend(summaries(name, draft, local).into_iter().map(Content::Summary));
    contents
}

type GroupKey = (String, String, BTreeMap<String, String>);

/// Returns one summary for each combination of zone, service account and labels. If there are more than [`MAX_GROUPS`],
/// the last ones are merged by zone. They keep only the hash of a Rollout, if a subset selects by it.
fn summaries(name: &ServiceName, draft: &Draft, local: &LocalExport) -> Vec<Summary> {
    let mut groups = BTreeMap::<GroupKey, Vec<&Endpoint>>::new();
    for endpoint in &local.published {
        let labels = endpoint.labels.iter().filter(|(label, _)| !is_ignored_label(label));
        let labels = labels.map(|(label, value)| (label.clone(), value.clone())).collect();
        let key = (endpoint.locality.zone.clone(), endpoint.identity.service_account().to_owned(), labels);
        groups.entry(key).or_default().push(endpoint);
    }
    let mut merged = BTreeMap::<GroupKey, Vec<&Endpoint>>::new();
    let hashes = draft.routing.subsets().filter_map(|subset| subset.labels.get(POD_HASH_LABEL));
    let hashes: BTreeSet<_> = hashes.take(MAX_PARTS).collect();
    for (index, (mut key, members)) in groups.into_iter().enumerate() {
        if index + 1 >= MAX_GROUPS {
            let (_, account, labels) = &mut key;
            account.clear();
            labels.retain(|label, value| label == POD_HASH_LABEL && hashes.contains(value));
        }
        merged.entry(key).or_default().extend(members);
    }
    merged.into_iter().map(|(key, members)| summary(name, &key, &members, local)).collect()
}

fn summary(name: &ServiceName, key: &GroupKey, members: &[&Endpoint], local: &LocalExport) -> Summary {
    let (zone, _, labels) = key;
    let mut count = StateCount::default();
    for endpoint in members {
        let state = match endpoint.state {
            EndpointState::Ready => &mut count.ready,
            EndpointState::Draining | EndpointState::Terminating => &mut count.draining,
            EndpointState::Unready => &mut count.unready,
            EndpointState::Unknown => &mut count.unknown,
        };
        *state += 1;
    }
    let usable = members.iter().filter(|endpoint| endpoint.state.is_usable());
    let pods = usable.clone().filter_map(|endpoint| local.pods.get(&endpoint.id).cloned()).collect();
    let identities: BTreeSet<SpiffeId> = members.iter().map(|endpoint| endpoint.identity.clone()).collect();
    Summary {
        service: name.clone(),
        zone: zone.clone(),
        group: group_name(key),
        labels: labels.clone(),
        identities: identities.into_iter().collect(),
        count,
        weight: usable.map(|endpoint| endpoint.weight).fold(0, u32::saturating_add),
        pods,
    }
}

/// Returns a short name that is the same in every run and release: FNV-1a of service account and labels.
fn group_name((_, account, labels): &GroupKey) -> String {
    let texts = labels.iter().flat_map(|(label, value)| [label.as_str(), value.as_str()]);
    let texts = std::iter::once(account.as_str()).chain(texts);
    format!("{:016x}", fnv1a(texts.flat_map(|text| text.bytes().chain([0]))))
}

/// The maximum number of groups of a service that are published to other clusters. The rest are merged.
pub const MAX_GROUPS: usize = 16;
