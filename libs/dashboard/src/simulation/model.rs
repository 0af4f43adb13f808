//! The routes, calls and findings of the clusters that report, indexed so that a scenario finds what it touches.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
};

use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    readiness::Finding,
    statement::operation::Action,
};

use super::{
    baselines::Baselines,
    crossings::Crossings,
    demand::{self, CallerRates, Moment},
    links::Links,
};
use crate::{
    by_name::SeededMap,
    ingress::HostIndex,
    state::{
        Route, State, revisions,
        track_record::{Latency, ServiceRecord},
    },
    summary::{Cause, Entry, FlowCounts, OTHER, Place, Traffic},
};

/// After this time the proxies have reconnected, and a whole window of their requests was counted.
pub(super) const STARTUP_MS: u64 = 10_000;

/// A service in a cluster. It stands for the service's pods there, or for the route of the clients there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Site<'a> {
    pub(super) service: &'a str,
    pub(super) cluster: &'a ClusterName,
}

/// A finding of a rehearsal.
#[derive(Clone, Copy)]
pub(super) struct Reported<'a> {
    pub(super) by: &'a ClusterName,
    pub(super) standby: Site<'a>,
    pub(super) finding: &'a Finding,
}

/// A cluster that does not report, or has no entry for the service, has the default.
#[derive(Default)]
struct SiteFacts<'a> {
    route: Option<Route<'a>>,
    now: SiteRates<'a>,
    peak: SiteRates<'a>,
}

#[derive(Default)]
struct SiteRates<'a> {
    /// The requests a second that each caller sends on the route.
    callers: Vec<(&'a str, f64)>,
    /// The requests a second that the pods get.
    served: f64,
}

impl<'a> SiteFacts<'a> {
    fn at(&self, moment: Moment) -> &SiteRates<'a> {
        match moment {
            Moment::Now => &self.now,
            Moment::Peak => &self.peak,
        }
    }
}

/// Requests that the first choice of a route has declined, and that another cluster serves.
#[derive(Clone, Copy)]
pub(super) struct Spill<'a> {
    pub(super) route: Site<'a>,
    pub(super) rps: f64,
}

#[derive(Default)]
struct ServiceFacts<'a> {
    /// The clusters that have a route for it.
    importers: Vec<&'a ClusterName>,
    exporters: Vec<(&'a ClusterName, &'a Entry)>,
    /// What its pods call now, in any cluster.
    callees: BTreeSet<&'a str>,
    /// The same at the peak of the week.
    callees_at_peak: BTreeSet<&'a str>,
    /// The services that have the same pods in some cluster.
    siblings: BTreeSet<&'a str>,
}

pub(crate) struct Model<'a> {
    pub(super) state: &'a State,
    members: SeededMap<&'a str, &'a ClusterName>,
    sites: SeededMap<Site<'a>, SiteFacts<'a>>,
    services: SeededMap<&'a str, ServiceFacts<'a>>,
    /// The routes that send requests to each cluster, or from it.
    routes_through: SeededMap<&'a ClusterName, Vec<Site<'a>>>,
    findings: SeededMap<&'a str, Vec<Reported<'a>>>,
    /// The services with a finding that holds once a cluster is lost, wherever their routes lead.
    reliant: SeededMap<&'a ClusterName, BTreeSet<&'a str>>,
    single_active: BTreeSet<String>,
    /// By the cluster that serves them.
    spills: SeededMap<&'a ClusterName, Vec<Spill<'a>>>,
    /// The pods whose peak exceeds their declared capacity even now.
    pub(super) overloaded_at_peak: BTreeSet<Site<'a>>,
    pub(super) links: Links<'a>,
    /// Only meshes with timeouts or pools need them.
    baselines: OnceLock<Baselines>,
    /// Only meshes with blocking NetworkPolicies need them.
    crossings: OnceLock<Crossings>,
    pub(super) hosts: BTreeMap<&'a ClusterName, HostIndex<'a>>,
    /// The clusters that had no room for the names of all their flows.
    pub(super) with_unnamed_flows: BTreeSet<&'a ClusterName>,
}

impl<'a> Model<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self::of_services(state, |_| true)
    }

    /// Models only some services. They must include their callers.
    pub(crate) fn of_services(state: &'a State, includes: impl Fn(&str) -> bool) -> Self {
        let hosts = |name| Some((name, HostIndex::new(&state.current(name)?.public_hosts)));
        let mut model = Self {
            state,
            members: state.names().map(|name| (name.as_str(), name)).collect(),
            sites: SeededMap::default(),
            services: SeededMap::default(),
            routes_through: SeededMap::default(),
            findings: SeededMap::default(),
            reliant: SeededMap::default(),
            spills: SeededMap::default(),
            overloaded_at_peak: BTreeSet::new(),
            single_active: state.single_active().map(|(service, _)| service).collect(),
            links: Links::new(state),
            baselines: OnceLock::new(),
            crossings: OnceLock::new(),
            hosts: state.names().filter_map(hosts).collect(),
            with_unnamed_flows: BTreeSet::new(),
        };
        let routes: Vec<_> = state.routes().filter(|route| includes(&route.entry.service)).collect();
        routes.iter().for_each(|route| model.add_route(*route));
        state.reporting().for_each(|(from, summary)| model.add_traffic(from, &summary.traffic));
        Vec::from_iter(model.services.keys().copied()).into_iter().for_each(|service| model.add_peak(service));
        routes.iter().for_each(|route| model.add_load(*route));
        let is_overloaded = |facts: &SiteFacts<'_>| {
            let capacity = facts.route.and_then(|route| route.entry.capacity);
            capacity.is_some_and(|capacity| capacity > 0.0 && facts.peak.served > capacity)
        };
        model.overloaded_at_peak =
            model.sites.iter().filter(|(_, facts)| is_overloaded(facts)).map(|(site, _)| *site).collect();
        state.findings().for_each(|(by, finding)| model.add_finding(by, finding));
        model
    }

    fn add_route(&mut self, route: Route<'a>) {
        let service = route.entry.service.as_str();
        self.sites.entry(Site { service, cluster: route.from }).or_default().route = Some(route);
        let facts = self.services.entry(service).or_default();
        facts.importers.push(route.from);
        if !route.entry.exported_to.is_empty() {
            facts.exporters.push((route.from, route.entry));
        }
        facts.siblings.extend(route.entry.also_served.iter().map(String::as_str));
        for sibling in &route.entry.also_served {
            self.services.entry(sibling).or_default().siblings.insert(service);
        }
    }

    fn add_traffic(&mut self, from: &'a ClusterName, traffic: &'a Traffic) {
        for FlowCounts { key, counts, .. } in traffic.each_flow().filter(FlowCounts::is_in_use) {
            if key.caller == OTHER {
                self.with_unnamed_flows.insert(from);
            }
            let route = Site { service: key.service, cluster: from };
            let Some(facts) = self.sites.get_mut(&route) else { continue };
            facts.now.callers.push((key.caller, counts.total() as f64 * traffic.per_second()));
            if let Some(target) = self.member(key.cluster).filter(|_| counts.spilled > 0) {
                let rps = counts.spilled.saturating_sub(counts.failed) as f64 * traffic.per_second();
                self.spills.entry(target).or_default().push(Spill { route, rps });
            }
            // A call that no cluster takes today is nothing that a standby could lack.
            if !key.cluster.is_empty()
                && let Some(caller) = self.services.get_mut(key.caller)
            {
                caller.callees.insert(key.service);
            }
        }
    }

    fn add_peak(&mut self, service: &'a str) {
        let mut current = CallerRates::new();
        for route in self.routes_of(service) {
            for &(caller, rate) in self.callers(route) {
                *current.entry(caller).or_default().entry(route.cluster.as_str()).or_default() += rate;
            }
        }
        let peak = self.record(service).and_then(ServiceRecord::peak);
        for (caller, by_cluster) in demand::at_peak(current, peak) {
            for (cluster, rate) in by_cluster {
                let route = self.site(service, cluster).and_then(|route| self.sites.get_mut(&route));
                route.into_iter().for_each(|facts| facts.peak.callers.push((caller, rate)));
            }
            if let Some(facts) = self.services.get_mut(caller) {
                facts.callees_at_peak.insert(service);
            }
        }
    }

    fn add_load(&mut self, route: Route<'a>) {
        let site = Site { service: &route.entry.service, cluster: route.from };
        let rate = self.rate(site);
        let peak = self.rate_at(site, Moment::Peak);
        let has_requests = rate > 0.0 || peak > 0.0;
        if has_requests {
            self.routes_through.entry(route.from).or_default().push(site);
        }
        // Requests beyond a limit reach clusters that have no traffic of their own.
        let may_overflow = has_requests && route.has_limit();
        // Requests have also left a cluster whose pods are all gone, although it is not marked so.
        let is_involved = |place: &Place| place.left || place.traffic > 0.0 || has_requests && place.total == 0;
        for (name, place) in route.places().filter(|(_, place)| may_overflow || is_involved(place)) {
            let Some(cluster) = self.member(name) else { continue };
            self.routes_through.entry(cluster).or_default().push(site);
            let pods = self.sites.entry(Site { cluster, ..site }).or_default();
            pods.now.served += rate * f64::from(place.traffic);
            pods.peak.served += peak * f64::from(place.traffic);
        }
    }

    fn add_finding(&mut self, by: &'a ClusterName, finding: &'a Finding) {
        let Some(service) = self.service(&finding.service) else { return };
        let standby = Site { service, cluster: &finding.cluster };
        self.findings.entry(service).or_default().push(Reported { by, standby, finding });
        for cluster in &finding.condition.without {
            self.reliant.entry(cluster).or_default().insert(service);
        }
    }

    pub(super) fn member(&self, name: &str) -> Option<&'a ClusterName> {
        self.members.get(name).copied()
    }

    /// Returns the name of a service that the model has.
    pub(super) fn service(&self, name: &ServiceName) -> Option<&'a str> {
        self.services.get_key_value(name.to_string().as_str()).map(|(name, _)| *name)
    }

    pub(super) fn site(&self, service: &str, cluster: &str) -> Option<Site<'a>> {
        Some(Site { service: self.services.get_key_value(service)?.0, cluster: self.member(cluster)? })
    }

    /// Returns the sites that have a route.
    pub(super) fn sites(&self) -> impl Iterator<Item = Site<'a>> {
        self.sites.iter().filter(|(_, facts)| facts.route.is_some()).map(|(site, _)| *site)
    }

    pub(super) fn route(&self, site: Site<'a>) -> Option<Route<'a>> {
        self.sites.get(&site)?.route
    }

    pub(super) fn callers(&self, route: Site<'a>) -> &[(&'a str, f64)] {
        self.callers_at(route, Moment::Now)
    }

    pub(super) fn callers_at(&self, route: Site<'a>, moment: Moment) -> &[(&'a str, f64)] {
        self.sites.get(&route).map_or(&[], |facts| &facts.at(moment).callers)
    }

    pub(super) fn rate(&self, route: Site<'a>) -> f64 {
        self.rate_at(route, Moment::Now)
    }

    pub(super) fn rate_at(&self, route: Site<'a>, moment: Moment) -> f64 {
        self.callers_at(route, moment).iter().fold(0.0, |sum, (_, rate)| sum + rate)
    }

    pub(super) fn served_at(&self, pods: Site<'a>, moment: Moment) -> f64 {
        self.sites.get(&pods).map_or(0.0, |facts| facts.at(moment).served)
    }

    pub(super) fn spills_to(&self, cluster: &ClusterName) -> &[Spill<'a>] {
        self.spills.get(cluster).map_or(&[], Vec::as_slice)
    }

    /// Returns what real requests have shown about a service within a week.
    pub(super) fn record(&self, service: &str) -> Option<&'a ServiceRecord> {
        self.state.track_record.service(service)
    }

    pub(super) fn baselines(&self) -> &Baselines {
        self.baselines.get_or_init(|| Baselines::new(self.state))
    }

    pub(super) fn crossings(&self) -> &Crossings {
        self.crossings.get_or_init(|| Crossings::new(self.state))
    }

    pub(super) fn usual_latency_ms(&self, service: &str) -> Option<Latency> {
        self.record(service)?.latency
    }

    /// Returns a digest that changes with the versions of the pods, and with the configuration that applies to them.
    pub(super) fn revision(&self, pods: Site<'a>) -> Option<u64> {
        revisions::revision(self.state.current(pods.cluster)?, self.route(pods)?.entry)
    }

    /// Returns true if a route was used within the last week.
    pub(super) fn is_used(&self, route: Site<'a>) -> bool {
        self.rate(route) > 0.0
            || self.state.rehearsal(route.cluster).is_some_and(|own| own.dependencies.has_called(route.service))
    }

    /// Returns true if a place is withheld by an operation that has ended. Summaries show that only seconds later.
    pub(super) fn is_released(&self, pods: Site<'_>, place: &Place) -> bool {
        let withholds = |action: &Action| {
            action.cluster() == pods.cluster
                && !matches!(action, Action::Pin { .. })
                && action.service().is_none_or(|only| self.service(only) == Some(pods.service))
        };
        // A drill that was stopped here may go on in the cluster of the route.
        let mut running = self.state.membership.operations.iter().filter(|one| one.elapsed < one.operation.duration);
        place.cause() == Cause::Operation && !running.any(|one| withholds(&one.operation.action))
    }

    pub(super) fn is_single_active(&self, service: &str) -> bool {
        self.single_active.contains(service)
    }

    pub(super) fn routes_of(&self, service: &str) -> impl Iterator<Item = Site<'a>> {
        let facts = self.services.get_key_value(service).into_iter();
        facts.flat_map(|(service, facts)| facts.importers.iter().map(|cluster| Site { service, cluster }))
    }

    pub(super) fn routes_through(&self, cluster: &ClusterName) -> &[Site<'a>] {
        self.routes_through.get(cluster).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn exporters(&self, service: &str) -> &[(&'a ClusterName, &'a Entry)] {
        self.services.get(service).map_or(&[], |facts| &facts.exporters)
    }

    /// Returns the services that a cluster exports, and has ready endpoints for.
    pub(crate) fn exports_of(&self, cluster: &ClusterName) -> impl Iterator<Item = &'a Entry> {
        let entries = self.state.current(cluster).into_iter().flat_map(|summary| &summary.catalog.entries);
        let exports = entries.filter(|entry| entry.healthy > 0 && !entry.exported_to.is_empty());
        exports.filter(|entry| self.services.contains_key(entry.service.as_str()))
    }

    pub(super) fn callees(&self, service: &str) -> impl Iterator<Item = &'a str> {
        self.services.get(service).into_iter().flat_map(|facts| facts.callees.iter().copied())
    }

    pub(super) fn callees_at_peak(&self, service: &str) -> impl Iterator<Item = &'a str> {
        self.services.get(service).into_iter().flat_map(|facts| facts.callees_at_peak.iter().copied())
    }

    pub(super) fn siblings(&self, service: &str) -> impl Iterator<Item = &'a str> {
        self.services.get(service).into_iter().flat_map(|facts| facts.siblings.iter().copied())
    }

    /// Returns the routes that pods would use. A cluster that has rehearsed their service knows that best, because it
    /// knows the rare calls and its own configuration.
    pub(super) fn needs(&self, pods: Site<'a>) -> Vec<Site<'a>> {
        let rehearsed = self.state.rehearsal(pods.cluster).and_then(|own| own.dependencies.of(pods.service));
        let services = rehearsed.unwrap_or_else(|| {
            self.siblings(pods.service).chain([pods.service]).flat_map(|service| self.callees(service)).collect()
        });
        services.into_iter().filter_map(|service| self.site(service, pods.cluster.as_str())).collect()
    }

    pub(super) fn findings(&self, service: &str) -> &[Reported<'a>] {
        self.findings.get(service).map_or(&[], Vec::as_slice)
    }

    pub(super) fn reliant_on(&self, cluster: &ClusterName) -> impl Iterator<Item = &'a str> {
        self.reliant.get(cluster).into_iter().flatten().copied()
    }
}
