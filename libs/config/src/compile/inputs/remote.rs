//! The remote clusters, as the services that they export depend on them. Their exports and summaries stay packed, and are
//! unpacked only for the time in which their service is compiled.

use std::{cell::OnceCell, collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    changed_keys::changed_keys,
    failover::tiers,
    name::{ClusterName, ServiceName, TrustDomain},
    statement::{
        ClusterInfo, Export, ImportRules, Summary,
        content_index::{ContentIndex, service_of_key},
        packed::PackedContent,
    },
};

use crate::compile::{Inputs, postponed::IsIdle};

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
    fn served_export(&self, service: &ServiceName) -> Option<&PackedContent> {
        self.contents.packed_export(service).filter(|_| self.contents.has_summaries(service))
    }

    /// Returns true if a service differs only in its numbers of endpoints. A proxy that misses such a change, because
    /// control has failed before it compiled it, can still call the cluster.
    fn differs_only_in_numbers(&self, other: &Self, service: &ServiceName) -> bool {
        // A change of the round trip leaves the contents as they are, and then nothing has to be unpacked.
        let has_same_groups =
            || Arc::ptr_eq(&self.contents, &other.contents) || self.groups(service).eq(other.groups(service));
        self.served_export(service).is_some_and(|export| other.served_export(service) == Some(export))
            && has_same_groups()
    }

    /// Returns what a proxy must know of the groups of a service to call them.
    fn groups(&self, service: &ServiceName) -> impl Iterator<Item = impl PartialEq> {
        let summaries = self.contents.summaries(service).into_iter();
        summaries.map(|one| (one.zone, one.group, one.identities, one.count.ready > 0))
    }
}

fn cluster_info(contents: &ContentIndex) -> Option<&ClusterInfo> {
    contents.get("card")?.cluster_info()
}

/// A change of a service in a remote cluster.
pub(crate) struct RemoteChange {
    pub(crate) service: ServiceName,
    pub(crate) cluster: ClusterName,
    /// True if the cluster is idle for the service, and only its numbers of endpoints or the round trip have changed.
    pub(crate) may_wait: bool,
}

/// A service that a remote cluster exports.
pub(crate) struct Exported<'a> {
    pub(crate) cluster: &'a ClusterName,
    pub(crate) remote: &'a Remote,
    pub(crate) export: &'a Export,
    summaries: &'a OnceCell<Vec<Summary>>,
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
        importer.accepts(self.cluster, self.export)
    }

    pub(crate) fn summaries(&self) -> impl Iterator<Item = &'a Summary> + use<'a> {
        self.summaries.get_or_init(|| self.remote.contents.summaries(&self.export.service)).iter()
    }
}

impl Importer<'_> {
    fn accepts(self, exporter: &ClusterName, export: &Export) -> bool {
        let name = &export.service;
        // Another cluster must not take the name of a host outside Kubernetes.
        name.is_kubernetes() && export.consumers.include(self.cluster) && self.rules.accept(name.namespace(), exporter)
    }
}

/// What the other clusters publish about one service, in the order of their names.
pub(crate) struct Published<'a>(Vec<Unpacked<'a>>);

struct Unpacked<'a> {
    cluster: &'a ClusterName,
    remote: &'a Remote,
    export: Export,
    summaries: OnceCell<Vec<Summary>>,
}

impl Published<'_> {
    /// Returns all exports, whomever they are for.
    pub(crate) fn exports(&self) -> impl Iterator<Item = Exported<'_>> {
        self.0.iter().map(|Unpacked { cluster, remote, export, summaries }| Exported {
            cluster,
            remote,
            export,
            summaries,
        })
    }

    /// Returns the exports that this cluster may use.
    pub(crate) fn accepted_exports(&self, importer: Importer<'_>) -> Vec<Exported<'_>> {
        self.exports().filter(|exported| exported.is_accepted(importer)).collect()
    }
}

/// All remote clusters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remotes {
    clusters: BTreeMap<ClusterName, Remote>,
    /// The clusters that export each service, in order.
    exporters: BTreeMap<ServiceName, Vec<ClusterName>>,
}

impl Remotes {
    /// Takes the clusters of new inputs. Returns what has changed.
    pub(crate) fn update(&mut self, inputs: &Inputs<'_>, is_idle: IsIdle<'_>) -> Vec<RemoteChange> {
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
        let changes = self.changes(&clusters, is_idle);
        self.clusters = clusters;
        for RemoteChange { service, cluster, .. } in &changes {
            self.update_exporters(service, cluster);
        }
        changes
    }

    fn update_exporters(&mut self, service: &ServiceName, cluster: &ClusterName) {
        let exports = self.clusters.get(cluster).is_some_and(|one| one.contents.packed_export(service).is_some());
        // Most services have one exporter.
        let exporters = self.exporters.entry(service.clone()).or_insert_with(|| Vec::with_capacity(1));
        match exporters.binary_search(cluster) {
            Err(position) if exports => exporters.insert(position, cluster.clone()),
            Ok(position) if !exports => drop(exporters.remove(position)),
            _ => {}
        }
        if exporters.is_empty() {
            self.exporters.remove(service);
        }
    }

    /// Returns the services that depend on something that differs in `new`.
    fn changes(&self, new: &BTreeMap<ClusterName, Remote>, is_idle: IsIdle<'_>) -> Vec<RemoteChange> {
        let is_same_cluster = |old: &Remote, new: &Remote| {
            Arc::ptr_eq(&old.contents, &new.contents) && old.has_same_properties(new) && old.has_same_distance(new)
        };
        let mut changes = vec![];
        for cluster in changed_keys(&self.clusters, new, is_same_cluster) {
            let old = self.clusters.get(cluster);
            let new = new.get(cluster);
            let alike = old.zip(new).filter(|(old, new)| old.has_same_properties(new));
            let mut services = vec![];
            if let Some((old, new)) = alike {
                let statements = new.contents.packed().changes_since(old.contents.packed(), PackedContent::eq);
                services.extend(statements.filter_map(|(key, _)| service_of_key(key)));
                if !old.has_same_distance(new) {
                    // The distance only orders the exporters of a service.
                    let has_several = |name: &ServiceName| self.exporters.get(name).is_some_and(|all| all.len() > 1);
                    services.extend(new.contents.exported_services().filter(has_several));
                }
            } else {
                services.extend(old.into_iter().chain(new).flat_map(|one| one.contents.exported_services()));
            }
            services.sort();
            services.dedup();
            changes.extend(services.into_iter().map(|service| RemoteChange {
                may_wait:
                    alike.is_some_and(|(old, new)| {
                        is_idle(&service, cluster) && old.differs_only_in_numbers(new, &service)
                    }),
                service,
                cluster: cluster.clone(),
            }));
        }
        changes
    }

    /// Unpacks the exports of a service.
    pub(crate) fn published(&self, name: &ServiceName) -> Published<'_> {
        Published(self.unpack(name).collect())
    }

    /// Returns true if this cluster may use any export of a service.
    pub(crate) fn is_imported(&self, name: &ServiceName, importer: Importer<'_>) -> bool {
        self.unpack(name).any(|one| importer.accepts(one.cluster, &one.export))
    }

    fn unpack<'a>(&'a self, name: &ServiceName) -> impl Iterator<Item = Unpacked<'a>> {
        self.exporters.get(name).into_iter().flatten().filter_map(move |cluster| {
            let remote = self.clusters.get(cluster)?;
            Some(Unpacked { cluster, remote, export: remote.contents.export(name)?, summaries: OnceCell::new() })
        })
    }

    /// Returns the region of each cluster; `None` if it has published none.
    pub(crate) fn regions(&self) -> BTreeMap<ClusterName, Option<String>> {
        let region = |remote: &Remote| tiers::region_of(&remote.properties).map(str::to_owned);
        self.clusters.iter().map(|(name, remote)| (name.clone(), region(remote))).collect()
    }

    /// Returns the names of all services that any cluster exports.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.exporters.keys()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a cluster that exports `shop/db` with one group, whose summary has these fields.
    fn cluster_with(fields: &Value) -> Remote {
        let export = json!({"kind": "export", "service": "shop/db", "ports": []});
        let mut summary = json!({
            "kind": "summary", "service": "shop/db", "zone": "a", "group": "g", "labels": {}, "weight": 1,
            "identities": ["spiffe://east.mesh.test/ns/shop/sa/db"], "count": count(1),
        });
        summary.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let contents = [export, summary].into_iter().map(|json| Arc::new(serde_json::from_value(json).unwrap()));
        Remote {
            trust_domain: "east.mesh.test".parse().unwrap(),
            stale: false,
            rtt_us: 0,
            properties: Arc::default(),
            contents: Arc::new(contents.collect()),
        }
    }

    fn count(ready: u32) -> Value {
        json!({"ready": ready, "draining": 0, "unready": 1, "unknown": 0})
    }

    #[test]
    fn a_change_that_a_first_call_depends_on_is_not_routine() {
        let service = ServiceName::new("shop", "db").unwrap();
        let before = cluster_with(&json!({}));
        let may_wait = |fields| before.differs_only_in_numbers(&cluster_with(&fields), &service);
        assert!(may_wait(json!({"count": count(5), "weight": 5})));
        assert!(!may_wait(json!({"count": count(0)})));
        assert!(!may_wait(json!({"identities": ["spiffe://east.mesh.test/ns/shop/sa/other"]})));
        assert!(!may_wait(json!({"group": "h"})));
        assert!(!may_wait(json!({"zone": "b"})));
    }
}
