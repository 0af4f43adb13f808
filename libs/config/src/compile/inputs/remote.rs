//! The remote clusters, as the services that they export depend on them.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    changed_keys::{changed_keys, is_same},
    failover::tiers,
    name::{ClusterName, ServiceName, TrustDomain},
    statement::{
        ClusterInfo, Content, Export, ImportRules, Summary,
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
    /// Returns true if nothing differs but the round trip and what the cluster publishes about services.
    fn has_same_properties(&self, other: &Self) -> bool {
        self.trust_domain == other.trust_domain && self.stale == other.stale && self.properties == other.properties
    }

    /// Of the round trip, only its step counts: it changes all the time.
    fn has_same_distance(&self, other: &Self) -> bool {
        tiers::rtt_step(self.rtt_us) == tiers::rtt_step(other.rtt_us)
    }

    /// Returns the export of a service if it has endpoints. Repair may bring the export before its endpoints, and their
    /// first arrival is no routine change.
    fn served_export(&self, service: &ServiceName) -> Option<&Export> {
        export_among(self.contents.services().get(service).filter(|contents| contents.len() > 1)?)
    }

    fn has_same_export(&self, other: &Self, service: &ServiceName) -> bool {
        self.served_export(service).is_some_and(|export| other.served_export(service) == Some(export))
    }
}

fn cluster_info(contents: &ContentIndex) -> Option<&ClusterInfo> {
    contents.get("card")?.cluster_info()
}

fn export_among(contents: &ServiceContents) -> Option<&Export> {
    contents.values().find_map(|content| match content.as_ref() {
        Content::Export(export) => Some(export),
        _ => None,
    })
}

/// A change of a service in a remote cluster.
pub(crate) struct RemoteChange {
    pub(crate) service: ServiceName,
    pub(crate) cluster: ClusterName,
    /// True if only its endpoints or the round trip have changed.
    pub(crate) is_routine: bool,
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
pub(crate) struct Remotes {
    clusters: BTreeMap<ClusterName, Remote>,
    /// The clusters that publish anything about each service, in order.
    publishers: BTreeMap<ServiceName, Vec<Publisher>>,
}

/// What one cluster publishes about a service.
#[derive(Clone, Debug)]
struct Publisher {
    cluster: ClusterName,
    contents: Arc<ServiceContents>,
}

impl Remotes {
    /// Takes the clusters of new inputs. Returns what has changed.
    pub(crate) fn update(&mut self, inputs: &Inputs<'_>) -> Vec<RemoteChange> {
        let remote = |(name, input): (&ClusterName, &crate::compile::RemoteInput)| {
            let known =
                self.clusters.get(name).filter(|known| cluster_info(&known.contents) == cluster_info(&input.contents));
            let read_properties = || {
                let info = cluster_info(&input.contents).cloned().unwrap_or_default();
                tiers::properties(name, &info.region, &info.properties)
            };
            let remote = Remote {
                trust_domain: input.trust_domain.clone(),
                stale: input.stale,
                rtt_us: input.rtt_us,
                properties: known.map_or_else(read_properties, |known| Arc::clone(&known.properties)),
                contents: Arc::clone(&input.contents),
            };
            (name.clone(), remote)
        };
        let clusters = inputs.remote_clusters.iter().map(remote).collect();
        let changes = self.changes(&clusters);
        self.clusters = clusters;
        for RemoteChange { service, cluster, .. } in &changes {
            let contents = self.clusters.get(cluster).and_then(|one| one.contents.services().get(service));
            // Most services have one publisher.
            let publishers = self.publishers.entry(service.clone()).or_insert_with(|| Vec::with_capacity(1));
            let position = publishers.partition_point(|one| one.cluster < *cluster);
            if publishers.get(position).is_some_and(|one| one.cluster == *cluster) {
                publishers.remove(position);
            }
            if let Some(contents) = contents {
                publishers.insert(position, Publisher { cluster: cluster.clone(), contents: Arc::clone(contents) });
            }
            if publishers.is_empty() {
                self.publishers.remove(service);
            }
        }
        changes
    }

    /// Returns the services that depend on something that differs in `new`.
    fn changes(&self, new: &BTreeMap<ClusterName, Remote>) -> Vec<RemoteChange> {
        let is_same_cluster = |old: &Remote, new: &Remote| {
            Arc::ptr_eq(&old.contents, &new.contents) && old.has_same_properties(new) && old.has_same_distance(new)
        };
        let mut changes = vec![];
        for cluster in changed_keys(&self.clusters, new, is_same_cluster) {
            let old = self.clusters.get(cluster);
            let new = new.get(cluster);
            let alike = old.zip(new).filter(|(old, new)| old.has_same_properties(new));
            let change = |service: &ServiceName| RemoteChange {
                service: service.clone(),
                cluster: cluster.clone(),
                is_routine: alike.is_some_and(|(old, new)| old.has_same_export(new, service)),
            };
            if let Some((old, new)) = alike.filter(|(old, new)| old.has_same_distance(new)) {
                let services = new.contents.services().changes_since(old.contents.services(), is_same);
                changes.extend(services.map(|(name, _)| change(name)));
            } else {
                changes.extend(old.into_iter().chain(new).flat_map(|one| one.contents.services().keys()).map(change));
            }
        }
        changes
    }

    /// Returns the exports of a service that this cluster may use.
    pub(crate) fn accepted_exports<'a>(&'a self, name: &ServiceName, importer: Importer<'_>) -> Vec<Exported<'a>> {
        self.exports(name).filter(|exported| exported.is_accepted(importer)).collect()
    }

    /// Returns true if this cluster may use any export of a service.
    pub(crate) fn is_imported(&self, name: &ServiceName, importer: Importer<'_>) -> bool {
        self.exports(name).any(|exported| exported.is_accepted(importer))
    }

    /// Returns all exports of a service, whomever they are for.
    pub(crate) fn exports<'a>(&'a self, name: &ServiceName) -> impl Iterator<Item = Exported<'a>> + use<'a> {
        self.publishers.get(name).into_iter().flatten().filter_map(move |Publisher { cluster, contents }| {
            Some(Exported { cluster, remote: self.clusters.get(cluster)?, export: export_among(contents)?, contents })
        })
    }

    /// Returns the region of each cluster; `None` if it has published none.
    pub(crate) fn regions(&self) -> BTreeMap<ClusterName, Option<String>> {
        let region = |remote: &Remote| tiers::region_of(&remote.properties).map(str::to_owned);
        self.clusters.iter().map(|(name, remote)| (name.clone(), region(remote))).collect()
    }

    /// Returns the names of all services that any cluster publishes.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.publishers.keys()
    }
}
