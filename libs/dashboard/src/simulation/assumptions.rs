//! What a simulation assumes: a scenario whose names are checked, and whose regions are expanded.

use std::collections::BTreeSet;

use isthmus_mesh::name::ClusterName;

use crate::{api::Scenario, error::Error, state::State, words::clip};

const REGION_PREFIX: &str = "region:";
/// The length of a cluster's name, or of a region's.
const MAX_NAME: usize = 63;

#[derive(Debug, Default)]
pub(crate) struct Assumptions {
    pub(crate) down: BTreeSet<ClusterName>,
    pub(crate) drained: BTreeSet<ClusterName>,
    pub(crate) pinned: BTreeSet<ClusterName>,
    /// The only service that is drained or pinned.
    pub(crate) service: Option<String>,
}

impl Assumptions {
    pub(crate) fn new(state: &State, scenario: &Scenario) -> Result<Self, Error> {
        let down = expand(state, scenario.down.as_deref())?;
        let drained = expand(state, scenario.drained.as_deref())?;
        let pinned = expand(state, scenario.pinned.as_deref())?;
        if let Some(both) = down.intersection(&drained).next() {
            return Err(Error::Invalid(format!("{both} cannot be both down and drained; leave one out")));
        }
        let mut entries = state.last_summaries().flat_map(|(_, summary)| &summary.catalog.entries);
        match &scenario.service {
            None if !pinned.is_empty() => {
                Err(Error::Invalid("a pin is for one service; add service=namespace/name".into()))
            }
            Some(name) if !entries.any(|entry| entry.service == *name) => {
                Err(Error::NotFound(format!("no cluster has a service {}", clip(name, 2 * MAX_NAME + 1))))
            }
            service => Ok(Self { down, drained, pinned, service: service.clone() }),
        }
    }

    /// Returns true if the drains and pins apply to this service.
    pub(crate) fn concerns(&self, service: &str) -> bool {
        self.service.as_ref().is_none_or(|only| only == service)
    }

    /// Returns the clusters that are down or drained.
    pub(super) fn out(&self) -> impl Iterator<Item = &ClusterName> {
        self.down.iter().chain(&self.drained)
    }

    /// Returns true if a cluster should get no requests for a service.
    pub(super) fn is_out(&self, cluster: &ClusterName, service: &str) -> bool {
        self.down.contains(cluster) || self.concerns(service) && self.drained.contains(cluster)
    }
}

/// A name that matches nothing is an error, because it would look like a failure without consequences.
fn expand(state: &State, names: Option<&str>) -> Result<BTreeSet<ClusterName>, Error> {
    let mut clusters = BTreeSet::new();
    for name in names.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty()) {
        if let Some(region) = name.strip_prefix(REGION_PREFIX) {
            let found = FailureDomain::regions(state).find(|domain| domain.name == name);
            let known = state.membership.members.iter().map(|member| member.region.as_str());
            clusters.extend(found.ok_or_else(|| not_found("region", region, known))?.clusters);
        } else {
            let found = state.names().find(|member| member.as_str() == name);
            let known = state.names().map(ClusterName::as_str);
            clusters.insert(found.ok_or_else(|| not_found("cluster", name, known))?.clone());
        }
    }
    Ok(clusters)
}

fn not_found<'a>(noun: &str, name: &str, known: impl Iterator<Item = &'a str>) -> Error {
    let known: BTreeSet<_> = known.filter(|name| !name.is_empty()).map(|name| clip(name, MAX_NAME)).collect();
    let known = if known.is_empty() { "not declared".into() } else { Vec::from_iter(known).join(", ") };
    Error::NotFound(format!("no {noun} {} in this mesh; its {noun}s are {known}", clip(name, MAX_NAME)))
}

/// A cluster or a region.
pub(crate) struct FailureDomain {
    /// As a scenario names it.
    pub(crate) name: String,
    pub(crate) clusters: BTreeSet<ClusterName>,
}

impl FailureDomain {
    /// Returns the regions, and then the clusters. A region that is the whole mesh has nowhere to fail over to, and is
    /// left out.
    pub(crate) fn all(state: &State) -> Vec<Self> {
        let regions = Self::regions(state).filter(|region| region.clusters.len() < state.membership.members.len());
        let clusters = state.names().map(|name| Self { name: name.to_string(), clusters: [name.clone()].into() });
        regions.chain(clusters).collect()
    }

    fn regions(state: &State) -> impl Iterator<Item = Self> {
        // The members are sorted by region.
        state.membership.members.chunk_by(|a, b| a.region == b.region).filter_map(|members| {
            let region = &members.first().filter(|member| !member.region.is_empty())?.region;
            let clusters = members.iter().map(|member| member.name.clone()).collect();
            Some(Self { name: format!("{REGION_PREFIX}{}", clip(region, MAX_NAME)), clusters })
        })
    }
}
