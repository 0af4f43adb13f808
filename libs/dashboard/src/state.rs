//! What a control plane knows of the mesh: the members, the last summary of each, and the sum of their requests.
//!
//! | module | content |
//! | --- | --- |
//! | `rates` | the sum of the requests of all clusters |
//! | `declines` | the services whose pods decline requests, over the last windows |
//! | `budgets` | the burn rates of objectives |
//! | `track_record`, `revisions` | what real requests have shown within a week, and the changes that end it |
//! | `zones` | which clusters serve each public name |

pub(crate) mod budgets;
pub(crate) mod declines;
pub(crate) mod rates;
pub(crate) mod revisions;
pub(crate) mod track_record;
pub(crate) mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_mesh::{
    failover_policy::PublishedPolicy,
    name::ClusterName,
    readiness,
    rollout::ServiceReport,
    statement::operation::{Action, Operation},
};

use self::{budgets::Budgets, declines::finding::Finding, rates::Rates, track_record::TrackRecord};
use crate::{
    api::{Federation, Health, overview::Problem},
    summary::{
        Catalog, CatalogReader, ClusterSummary, Entry, Incident, Inventory, Peer, Place, Rehearsal,
        internal::MAX_AGE_MS,
    },
};

/// What a control plane knows from the federation, without summaries. It includes clusters of older releases.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// The mesh's domain.
    pub mesh: String,
    /// All clusters.
    pub members: Vec<Member>,
    /// The operations in force.
    pub operations: Vec<RunningOperation>,
    /// `None` while the local federation member is not connected.
    pub federation: Option<Federation>,
    /// The services that have a Canary or a Rollout in any cluster.
    pub rollouts: Vec<Arc<ServiceReport>>,
}

/// A cluster, as its statements describe it.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its name.
    pub name: ClusterName,
    /// Its region.
    pub region: String,
    /// Its zones.
    pub zones: Vec<String>,
    /// Its release.
    pub release: String,
    /// The addresses of its gateways.
    pub gateways: Vec<String>,
    /// The clusters whose operations apply to it.
    pub operators: Vec<ClusterName>,
    /// Its FailoverPolicies.
    pub policies: Vec<PublishedPolicy>,
}

/// An operation in force.
#[derive(Clone, Debug)]
pub struct RunningOperation {
    /// The cluster that started it.
    pub origin: ClusterName,
    /// The operation.
    pub operation: Operation,
    /// For how long it has been in force.
    pub elapsed: Duration,
    /// True if it is not in the federation's log yet.
    pub uncommitted: bool,
    /// The reason why the local cluster has stopped a drill for itself.
    pub aborted: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Received {
    pub(crate) summary: ClusterSummary,
    /// The whole list of findings, if the summary has only the worst and control has fetched them all.
    pub(crate) all_findings: Option<Arc<[readiness::Finding]>>,
    pub(crate) at_ms: u64,
    pub(crate) reader: CatalogReader,
    /// The positions of the entries in the catalog whose routes are not normal.
    pub(crate) disturbed: Vec<usize>,
    /// The same of the entries with an objective or a capacity, which each step compares with the requests.
    pub(crate) bounded: Vec<usize>,
}

impl Received {
    /// Notes that the summary has replaced one whose findings had this digest.
    pub(crate) fn note_arrival(&mut self, at_ms: u64, last_digest: u64) {
        self.at_ms = at_ms;
        if self.summary.rehearsal.findings_digest != last_digest {
            self.all_findings = None;
        }
    }

    /// Returns the entries with an objective or a capacity.
    pub(crate) fn bounded_entries(&self) -> impl Iterator<Item = &Entry> {
        self.bounded.iter().filter_map(|position| self.summary.catalog.entries.get(*position))
    }
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) local: ClusterName,
    pub(crate) now_ms: u64,
    pub(crate) started_ms: u64,
    pub(crate) membership: Membership,
    /// Since when this process has known each member.
    pub(crate) known_since_ms: BTreeMap<ClusterName, u64>,
    /// The machines that are off or asleep, and that no cluster depends on.
    pub(crate) offline: BTreeSet<ClusterName>,
    /// The last summary of each cluster, however old.
    pub(crate) received: BTreeMap<ClusterName, Received>,
    pub(crate) rates: Arc<Rates>,
    /// The rates before the current failovers and operations.
    pub(crate) before: Option<Arc<Rates>>,
    pub(crate) budgets: Budgets,
    pub(crate) declines: Vec<Finding>,
    pub(crate) track_record: Arc<TrackRecord>,
    /// What the last diagnosis has found about the pods of services, so that a simulation agrees with the status.
    pub(crate) faults: Vec<Problem>,
}

/// Where the clients in one cluster send their requests for one service.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) from: &'a ClusterName,
    pub(crate) catalog: &'a Catalog,
    pub(crate) entry: &'a Entry,
}

impl<'a> Route<'a> {
    pub(crate) fn places(self) -> impl Iterator<Item = (&'a str, &'a Place)> {
        self.entry.places.iter().map(move |place| (self.catalog.name(place), place))
    }

    pub(crate) fn place(self, cluster: &ClusterName) -> Option<&'a Place> {
        self.place_named(cluster.as_str())
    }

    /// Does the same for a name from a summary, which is only text.
    pub(crate) fn place_named(self, cluster: &str) -> Option<&'a Place> {
        self.places().find(|(name, _)| *name == cluster).map(|(_, place)| place)
    }

    pub(crate) fn has_limit(self) -> bool {
        self.entry.places.iter().any(|place| place.limit.is_some())
    }

    /// Returns the clusters after the places, each with the index of its tier.
    pub(crate) fn reserves(self) -> impl Iterator<Item = (&'a str, u32)> {
        let first = self.entry.places.last().map_or(0, |place| place.tier.saturating_add(1));
        let names = self.entry.reserves.iter().filter_map(move |index| self.catalog.clusters.get(usize::from(*index)));
        names.map(String::as_str).zip(first..u32::MAX)
    }

    /// Returns the clusters that requests have left.
    pub(crate) fn left(self) -> impl Iterator<Item = &'a str> {
        self.places().filter(|(_, place)| place.left).map(|(name, _)| name)
    }

    /// Returns the other clusters that get requests.
    pub(crate) fn serving(self) -> impl Iterator<Item = &'a str> {
        self.places().filter(|(_, place)| !place.left && place.traffic > 0.0).map(|(name, _)| name)
    }
}

impl State {
    /// Copies what a simulation reads.
    pub(crate) fn for_simulation(&self) -> Self {
        let copy = |received: &Received| Received {
            summary: received.summary.clone(),
            all_findings: received.all_findings.clone(),
            at_ms: received.at_ms,
            ..Received::default()
        };
        Self {
            local: self.local.clone(),
            membership: self.membership.clone(),
            known_since_ms: self.known_since_ms.clone(),
            offline: self.offline.clone(),
            received: self.received.iter().map(|(name, received)| (name.clone(), copy(received))).collect(),
            rates: Arc::clone(&self.rates),
            before: None,
            budgets: Budgets::default(),
            declines: self.declines.clone(),
            track_record: Arc::clone(&self.track_record),
            faults: self.faults.clone(),
            ..*self
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &ClusterName> {
        self.membership.members.iter().map(|member| &member.name)
    }

    pub(crate) fn last_summary(&self, cluster: &ClusterName) -> Option<&ClusterSummary> {
        self.received.get(cluster).map(|received| &received.summary)
    }

    /// Returns another cluster as the local one sees it.
    pub(crate) fn peer(&self, cluster: &ClusterName) -> Option<&Peer> {
        self.last_summary(&self.local)?.status.peers.get(cluster)
    }

    pub(crate) fn is_down(&self, cluster: &ClusterName) -> bool {
        self.peer(cluster).is_some_and(|peer| peer.health == Health::Down)
    }

    pub(crate) fn is_offline(&self, cluster: &ClusterName) -> bool {
        self.offline.contains(cluster)
    }

    pub(crate) fn offline(&self) -> Vec<&str> {
        self.names().filter(|name| self.is_offline(name)).map(ClusterName::as_str).collect()
    }

    /// Returns the last inventory of each cluster.
    pub(crate) fn inventories(&self) -> impl Iterator<Item = (&ClusterName, &Inventory)> {
        self.names().filter_map(|name| Some((name, &*self.last_summary(name)?.inventory)))
    }

    /// Returns the summary of a cluster that reports.
    pub(crate) fn current(&self, cluster: &ClusterName) -> Option<&ClusterSummary> {
        let received = self.received.get(cluster)?;
        let is_gone = self.is_down(cluster) || self.is_offline(cluster);
        (!is_gone && self.now_ms.abs_diff(received.at_ms) < MAX_AGE_MS).then_some(&received.summary)
    }

    /// Returns true if a cluster has sent no summary, but has joined too recently for that to mean anything. The same
    /// holds for all clusters after the start of this process.
    pub(crate) fn awaits_first_summary(&self, cluster: &ClusterName) -> bool {
        let is_new = self.known_since_ms.get(cluster).is_some_and(|since| self.now_ms.abs_diff(*since) < MAX_AGE_MS);
        is_new && !self.received.contains_key(cluster)
    }

    /// Returns `None` for a cluster that does not report, or does not rehearse.
    pub(crate) fn rehearsal(&self, cluster: &ClusterName) -> Option<&Rehearsal> {
        Some(&*self.current(cluster)?.rehearsal).filter(|rehearsal| rehearsal.revision.is_some())
    }

    /// Returns the findings of all rehearsals, each with the cluster that reports it.
    pub(crate) fn findings(&self) -> impl Iterator<Item = (&ClusterName, &readiness::Finding)> {
        let received = self.reporting().filter_map(|(name, _)| self.received.get_key_value(name));
        received.flat_map(|(name, received)| {
            let findings = received.all_findings.as_deref().unwrap_or(&received.summary.rehearsal.findings);
            // A cluster speaks only about its own pods and its own callers.
            let is_own = move |one: &&readiness::Finding| {
                one.cluster == *name || one.condition.callers_in.as_ref() == Some(name)
            };
            findings.iter().filter(is_own).map(move |finding| (name, finding))
        })
    }

    /// Returns the number of a cluster's findings that are not known here.
    pub(crate) fn missing_findings(&self, cluster: &ClusterName) -> usize {
        let Some(Received { summary, all_findings, .. }) = self.received.get(cluster) else { return 0 };
        let listed = summary.rehearsal.findings.len();
        listed
            .saturating_add(summary.rehearsal.omitted)
            .saturating_sub(all_findings.as_ref().map_or(listed, |all| all.len()))
    }

    pub(crate) fn reporting(&self) -> impl Iterator<Item = (&ClusterName, &ClusterSummary)> {
        self.names().filter_map(|name| Some((name, self.current(name)?)))
    }

    /// Returns the incidents of the clusters that report, each with the cluster of its clients.
    pub(crate) fn incidents(&self) -> impl Iterator<Item = (&ClusterName, &Incident)> {
        self.reporting().flat_map(|(from, summary)| summary.traffic.incidents.iter().map(move |one| (from, one)))
    }

    /// Returns true if a policy lets one cluster at a time serve the service of a route. It need not decide the tiers.
    pub(crate) fn is_single_active(&self, route: &Route<'_>) -> bool {
        self.single_active().any(|(service, _)| service == route.entry.service)
    }

    /// Returns the services that one cluster at a time may serve, each with its first active cluster.
    pub(crate) fn single_active(&self) -> impl Iterator<Item = (String, &ClusterName)> {
        let policies = self.membership.members.iter().flat_map(|member| &member.policies);
        let services = policies.filter_map(|policy| {
            let first = &policy.spec.single_active.as_ref()?.initial_cluster;
            let services = policy.spec.services.named_services(&policy.namespace)?;
            Some(services.into_iter().map(move |service| (service.to_string(), first)))
        });
        services.flatten()
    }

    /// Returns what the operations in force do.
    pub(crate) fn actions(&self) -> impl Iterator<Item = &Action> {
        self.membership.operations.iter().filter(|one| one.aborted.is_none()).map(|one| &one.operation.action)
    }

    /// Returns true during a drain or a drill of a whole cluster.
    pub(crate) fn is_drained(&self, name: &ClusterName) -> bool {
        self.actions()
            .any(|one| matches!(one, Action::Drain { cluster, .. } | Action::Drill { cluster } if cluster == name))
    }

    /// Returns the last summaries, also those of clusters that have stopped reporting.
    pub(crate) fn last_summaries(&self) -> impl Iterator<Item = (&ClusterName, &ClusterSummary)> {
        self.names().filter_map(|name| Some((name, self.last_summary(name)?)))
    }

    /// Returns the routes of all clusters that report.
    pub(crate) fn routes(&self) -> impl Iterator<Item = Route<'_>> {
        self.reporting().flat_map(|(from, summary)| {
            summary.catalog.entries.iter().map(move |entry| Route { from, catalog: &summary.catalog, entry })
        })
    }

    /// Returns the route of a cluster that reports.
    pub(crate) fn route<'a>(&'a self, from: &'a ClusterName, service: &str) -> Option<Route<'a>> {
        let catalog = &*self.current(from)?.catalog;
        let entry = catalog.entries.iter().find(|entry| entry.service == service)?;
        Some(Route { from, catalog, entry })
    }

    /// Returns true if the clients in `from` send requests for a service to a cluster while nothing is declined.
    pub(crate) fn is_first_choice(&self, from: &ClusterName, service: &str, cluster: &ClusterName) -> bool {
        self.route(from, service).and_then(|route| route.place(cluster)).is_some_and(|place| place.traffic > 0.0)
    }

    pub(crate) fn disturbed_routes(&self) -> impl Iterator<Item = Route<'_>> {
        self.reporting().flat_map(move |(from, summary)| {
            let catalog = &*summary.catalog;
            let positions = self.received.get(from).into_iter().flat_map(|received| &received.disturbed);
            positions.filter_map(move |position| Some(Route { from, catalog, entry: catalog.entries.get(*position)? }))
        })
    }

    /// Returns the clusters that ignore the operations of `origin`.
    pub(crate) fn not_operated_by(&self, origin: &ClusterName) -> Vec<String> {
        let others = self.membership.members.iter().filter(|member| !member.operators.contains(origin));
        others.map(|member| member.name.to_string()).collect()
    }
}
