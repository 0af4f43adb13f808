//! The remote clusters, as the services that they export depend on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_core::{
    changed_keys::{changed_keys, is_same},
    failover::tiers,
    name::{ClusterName, ServiceName, TrustDomain},
    statement::{
        Content, Export, ImportRules, Summary,
        content_index::{ContentIndex, ServiceContents},
    },
};

use crate::compile::Inputs;

/// A remote cluster.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    pub(crate) trust_domain: TrustDomain,
    pub(crate) stale: bool,
    pub(crate) rtt_us: u64,
    /// Its properties, including name and region.
    pub(crate) properties: Arc<BTreeMap<String, String>>,
    contents: Arc<ContentIndex>,
}

impl Remote {
    /// Returns true if nothing differs but what the cluster publishes about services. Of the round trip, only its step
    /// counts: it changes all the time.
    fn has_same_properties(&self, other: &Self) -> bool {
        self.trust_domain == other.trust_domain
            && self.stale == other.stale
            && tiers::rtt_step(self.rtt_us) == tiers::rtt_step(other.rtt_us)
            && self.properties == other.properties
    }
}

/// A service that a remote cluster exports.
pub(crate) struct Exported<'a> {
    pub(crate) cluster: &'a ClusterName,
    pub(crate) remote: &'a Remote,
    pub(crate) export: &'a Export,
    contents: &'a ServiceContents,
}

/// The local cluster, with its rules for the exports of other clusters.
#[derive(Clone, Copy)]
pub(crate) struct Importer<'a> {
    pub(crate) cluster: &'a ClusterName,
    pub(crate) rules: &'a ImportRules,
}

impl<'a> Exported<'a> {
    /// Returns true if it is exported to this cluster, and this cluster accepts it.
    pub(crate) fn is_accepted(&self, importer: Importer<'_>) -> bool {
        let name = &self.export.service;
        // Another cluster must not take the name of a host outside Kubernetes.
        name.is_kubernetes()
            && self.export.consumers.include(importer.cluster)
            && importer.rules.accept(name.namespace(), self.cluster)
    }

    pub(crate) fn summaries(&self) -> impl Iterator<Item = &'a Summary> + use<'a> {
        self.contents.values().filter_map(|content| match content.as_ref() {
            Content::Summary(summary) => Some(summary),
            _ => None,
        })
    }
}

/// All remote clusters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remotes(BTreeMap<ClusterName, Remote>);

impl Remotes {
    pub(crate) fn new(inputs: &Inputs<'_>) -> Self {
        let remote = |(name, input): (&ClusterName, &crate::compile::RemoteInput)| {
            let info = input.contents.get("card").and_then(|content| content.cluster_info()).cloned();
            let info = info.unwrap_or_default();
            let remote = Remote {
                trust_domain: input.trust_domain.clone(),
                stale: input.stale,
                rtt_us: input.rtt_us,
                properties: tiers::properties(name, &info.region, &info.properties),
                contents: Arc::clone(&input.contents),
            };
            (name.clone(), remote)
        };
        Self(inputs.remote_clusters.iter().map(remote).collect())
    }

    /// Returns the services that depend on something that differs in `new`.
    pub(crate) fn changed_services(&self, new: &Self) -> BTreeSet<ServiceName> {
        let (old, new) = (&self.0, &new.0);
        let is_same_cluster =
            |old: &Remote, new: &Remote| Arc::ptr_eq(&old.contents, &new.contents) && old.has_same_properties(new);
        let mut changed = BTreeSet::new();
        for cluster in changed_keys(old, new, is_same_cluster) {
            match (old.get(cluster), new.get(cluster)) {
                (Some(old), Some(new)) if old.has_same_properties(new) => {
                    let services = new.contents.services().changes_since(old.contents.services(), is_same);
                    changed.extend(services.map(|(name, _)| name.clone()));
                }
                (old, new) => {
                    let services = old.into_iter().chain(new).flat_map(|remote| remote.contents.services().keys());
                    changed.extend(services.cloned());
                }
            }
        }
        changed
    }

    /// Returns the exports of a service that this cluster may use.
    pub(crate) fn accepted_exports<'a>(&'a self, name: &ServiceName, importer: Importer<'_>) -> Vec<Exported<'a>> {
        let mut exports = self.exports(name);
        exports.retain(|exported| exported.is_accepted(importer));
        exports
    }

    /// Returns all exports of a service, whomever they are for.
    pub(crate) fn exports<'a>(&'a self, name: &ServiceName) -> Vec<Exported<'a>> {
        let exported = |(cluster, remote): (&'a ClusterName, &'a Remote)| {
            let contents = remote.contents.services().get(name)?;
            let export = contents.values().find_map(|content| match content.as_ref() {
                Content::Export(export) => Some(export),
                _ => None,
            })?;
            Some(Exported { cluster, remote, export, contents })
        };
        self.0.iter().filter_map(exported).collect()
    }

    /// Returns the region of each cluster; `None` if it has published none.
    pub(crate) fn regions(&self) -> BTreeMap<ClusterName, Option<String>> {
        let region = |remote: &Remote| tiers::region_of(&remote.properties).map(str::to_owned);
        self.0.iter().map(|(name, remote)| (name.clone(), region(remote))).collect()
    }

    /// Returns the names of all services that any cluster publishes.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.0.values().flat_map(|remote| remote.contents.services().keys())
    }
}
