//! Resolves the consumers of an export to clusters, so that statements, gateways and sidecars know only names of clusters.
//!
//! A cluster can publish any region for itself. So the exporter's own MeshCluster says which clusters a region has, and
//! what they publish serves only as a hint in messages.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{name::ClusterName, statement::Consumers};

use super::located::Located;
use crate::{
    compile::{
        Inputs,
        finding::{Finding, Kind},
    },
    resource::{consumer::Consumer, kubernetes::MeshClusterSpec},
};

/// The clusters of each region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Regions {
    local_cluster: ClusterName,
    /// As the local MeshCluster lists them.
    listed: BTreeMap<String, Vec<ClusterName>>,
    /// The region that each remote cluster publishes.
    claimed: BTreeMap<ClusterName, String>,
}

impl Regions {
    pub(crate) fn new<'a>(inputs: &Inputs<'_>, local_specs: impl Iterator<Item = &'a MeshClusterSpec>) -> Self {
        let claimed = inputs.remote_clusters.iter().filter_map(|(name, remote)| {
            Some((name.clone(), remote.contents.get("card")?.cluster_info()?.region.clone()))
        });
        Self {
            local_cluster: inputs.local_cluster.cluster.clone(),
            listed: local_specs.flat_map(|spec| spec.regions.clone()).collect(),
            claimed: claimed.collect(),
        }
    }

    /// Returns the clusters that may use an export. A region that is not listed has none, and is reported.
    pub(crate) fn resolve(
        &self,
        export: &Located,
        named: Option<&[Consumer]>,
        findings: &mut Vec<Finding>,
    ) -> Consumers {
        let Some(named) = named else { return Consumers::All };
        let mut clusters = vec![];
        for consumer in named {
            match consumer {
                Consumer::Cluster(cluster) => clusters.push(cluster.clone()),
                Consumer::Region(region) => match self.listed.get(region) {
                    Some(listed) => clusters.extend_from_slice(listed),
                    None => findings.push(export.finding(
                        Kind::NoCluster,
                        "spec.consumers".to_owned(),
                        self.unlisted(region),
                    )),
                },
            }
        }
        let mut seen = BTreeSet::new();
        clusters.retain(|cluster| seen.insert(cluster.clone()));
        Consumers::Clusters(clusters)
    }

    fn unlisted(&self, region: &str) -> String {
        let claimants = self.claimed.iter().filter(|(_, claimed)| *claimed == region);
        let names = claimants.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        let hint = if names.is_empty() { names } else { format!(" (these say that they are there: {names})") };
        let local = &self.local_cluster;
        format!("region {region} has no clusters; list them in spec.regions.{region} of the MeshCluster {local}{hint}")
    }
}
