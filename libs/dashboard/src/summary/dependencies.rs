//! Which exported services are called in a cluster, however rarely. Every control plane keeps this of every cluster, so
//! each name is stored once.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::{ClusterName, ServiceName};
use serde::{Deserialize, Serialize};

/// The exported services that a cluster has called within a week, and those that it would call as a standby.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dependencies {
    /// The other lists have indexes into it. Every list is sorted.
    names: Box<[Box<str>]>,
    called: Box<[u32]>,
    rehearsed: Box<[u32]>,
    /// A rehearsed service, and a service that it would call.
    edges: Box<[(u32, u32)]>,
    /// The sets of clusters that the next two lists refer to. Most services have the same.
    samples: Vec<Box<[ClusterName]>>,
    /// A service, and the only clusters whose needs were judged.
    compared: Box<[(u32, u32)]>,
    /// A service, and the only clusters that were asked whether they would admit its calls.
    asked: Box<[(u32, u32)]>,
}

/// Some of the clusters that export each service.
type Samples = BTreeMap<ServiceName, BTreeSet<ClusterName>>;

impl Dependencies {
    /// `called` has what the cluster's workloads have called. `rehearsed` has each service whose needs the cluster has
    /// judged, with the services to which its own configuration would lead these calls.
    /// The last two have the services with so many exporters that the cluster has `compared` itself with only some, or has
    /// `asked` only some about its calls.
    #[must_use]
    pub fn new(
        called: &BTreeSet<ServiceName>,
        rehearsed: &BTreeMap<ServiceName, BTreeSet<ServiceName>>,
        compared: &Samples,
        asked: &Samples,
    ) -> Self {
        let sampled = compared.keys().chain(asked.keys());
        let all = called.iter().chain(rehearsed.keys()).chain(rehearsed.values().flatten()).chain(sampled);
        let names = Self { names: sorted(all.map(|name| name.to_string().into())), ..Self::default() };
        let index = |name: &ServiceName| names.index(&name.to_string());
        let edges = rehearsed.iter().flat_map(|(caller, callees)| callees.iter().map(move |callee| (caller, callee)));
        let samples = sorted(compared.values().chain(asked.values()));
        let sample = |(service, clusters)| Some((index(service)?, samples.binary_search(&clusters).ok()? as u32));
        Self {
            called: sorted(called.iter().filter_map(index)),
            rehearsed: sorted(rehearsed.keys().filter_map(index)),
            edges: sorted(edges.filter_map(|(caller, callee)| index(caller).zip(index(callee)))),
            samples: samples.iter().map(|clusters| clusters.iter().cloned().collect()).collect(),
            compared: sorted(compared.iter().filter_map(sample)),
            asked: sorted(asked.iter().filter_map(sample)),
            ..names
        }
    }

    pub(crate) fn has_compared(&self, service: &str, cluster: &ClusterName) -> bool {
        self.sample(&self.compared, service).is_none_or(|sample| sample.contains(cluster))
    }

    pub(crate) fn has_asked(&self, service: &str, cluster: &ClusterName) -> bool {
        self.sample(&self.asked, service).is_none_or(|sample| sample.contains(cluster))
    }

    /// `None`: no cluster was left out.
    fn sample(&self, list: &[(u32, u32)], service: &str) -> Option<&[ClusterName]> {
        let position = list.binary_search_by_key(&self.index(service)?, |(service, _)| *service).ok()?;
        let (_, sample) = list.get(position)?;
        Some(self.samples.get(*sample as usize)?)
    }

    pub(crate) fn mentions(&self, service: &str) -> bool {
        self.index(service).is_some()
    }

    pub(crate) fn has_called(&self, service: &str) -> bool {
        self.index(service).is_some_and(|index| self.called.binary_search(&index).is_ok())
    }

    /// Returns what a service would call. `None`: the cluster has not rehearsed it.
    pub(crate) fn of(&self, service: &str) -> Option<Vec<&str>> {
        let index = self.index(service).filter(|index| self.rehearsed.binary_search(index).is_ok())?;
        let first = self.edges.partition_point(|(caller, _)| *caller < index);
        let edges = self.edges.iter().skip(first).take_while(|(caller, _)| *caller == index);
        Some(edges.filter_map(|(_, callee)| self.name(*callee)).collect())
    }

    /// Returns each rehearsed service with each service that it would call.
    pub(crate) fn edges(&self) -> impl Iterator<Item = (&str, &str)> {
        self.edges.iter().filter_map(|(caller, callee)| self.name(*caller).zip(self.name(*callee)))
    }

    pub(super) fn has_valid_names(&self) -> bool {
        self.names.iter().all(|name| name.parse::<ServiceName>().is_ok())
    }

    fn index(&self, service: &str) -> Option<u32> {
        self.names.binary_search_by(|name| (**name).cmp(service)).ok()?.try_into().ok()
    }

    fn name(&self, index: u32) -> Option<&str> {
        self.names.get(index as usize).map(|name| &**name)
    }
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Box<[T]> {
    items.collect::<BTreeSet<_>>().into_iter().collect()
}
