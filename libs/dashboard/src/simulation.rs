//! Predicts where the requests of all clusters would go in a scenario, and what they would meet there. The command, the
//! dashboard, the diagnosis and drills all use it. It repeats each cluster's decision from that cluster's summary.
//!
//! A [`Model`] is built once for many scenarios. A scenario computes only the routes that it touches, so trying every
//! cluster costs a few passes over the mesh, and not one pass for each cluster.
//!
//! | module | content |
//! | --- | --- |
//! | `assumptions` | the clusters that are down, drained or pinned |
//! | `model` | the routes, calls and findings of the mesh, indexed |
//! | `demand` | the rates at the peak of the week |
//! | `route` | where one cluster would send its requests for one service |
//! | `visitors` | the ingress that would take each public host |
//! | `load` | the rates, followed along call chains |
//! | `reach` | the standbys that would get requests, however rare |
//! | `rehearsed` | the findings of clusters that these requests would meet |
//! | `switchovers` | the findings that the standby of a single-active service would meet |
//! | `remedies` | keeps their remedies from spreading an invalid object |
//! | `losses` | services without a standby |
//! | `capacity` | limits and capacities that the peak would exceed |
//! | `health` | standbys that fail now, or failed when they were last used |
//! | `links`, `paths` | the clusters that need transit or have no path, and the routes that fail for this reason |
//! | `baselines`, `latency` | the time that requests spend between clusters today, and how long they would take |
//! | `limits`, `timeouts`, `pools` | the timeouts and connection pools in force, and those that would be exceeded |
//! | `drills` | the failures that drills of the scenario have found |
//! | `crossings`, `network_policies` | the calls that cross clusters now, and those that a NetworkPolicy would block |
//! | `unknown` | what could not be checked |
//! | `report` | one list of all findings |
//! | `proof`, `chains`, `evidence` | what real requests have proven, down to the end of each call chain |
//! | `verdicts` | the grade of each service, from its evidence and its findings |

mod assumptions;
mod baselines;
mod capacity;
mod chains;
mod crossings;
mod demand;
mod drills;
mod evidence;
mod health;
mod latency;
mod limits;
mod links;
mod load;
mod losses;
mod model;
mod network_policies;
mod paths;
mod pools;
mod proof;
mod reach;
mod rehearsed;
mod remedies;
mod report;
mod route;
mod switchovers;
mod timeouts;
mod unknown;
mod verdicts;
mod visitors;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::failover::service_forecast::ServiceForecast;

pub(crate) use self::{
    assumptions::{Assumptions, FailureDomain},
    demand::MIN_CHANGE,
    model::Model,
    report::report,
};
use self::{
    capacity::Capacity, demand::Moment, evidence::Evidence, health::Health, load::Load, losses::Losses, reach::Reach,
    visitors::Visitors,
};
use crate::{
    api::{MovedVisitors, ReadinessFinding, ReadinessReport, ReadinessState, Verdict},
    internal::is_system_service,
};

/// The result of one scenario.
pub(crate) struct Outcome<'a> {
    load: Load<'a>,
    /// The same at the peak of the week.
    peak: Load<'a>,
    reach: Reach<'a>,
    pub(crate) visitors: Vec<MovedVisitors>,
    pub(crate) findings: Vec<ReadinessFinding>,
}

impl<'a> Outcome<'a> {
    pub(crate) fn new(model: &Model<'a>, assumed: &Assumptions) -> Self {
        let visitors = Visitors::new(model, assumed);
        let load = Load::new(model, assumed, &visitors.transfers, Moment::Now);
        let peak = Load::new(model, assumed, &visitors.transfers, Moment::Peak);
        let reach = Reach::new(model, assumed, &peak, &visitors.transfers);
        let mut findings = rehearsed::findings(model, assumed, &load, &peak, &reach);
        findings.extend(Losses { model, assumed, load: &load, reach: &reach }.findings(&findings));
        findings.extend(Capacity { model, assumed, peak: &peak, reach: &reach }.findings());
        findings.extend(Health { model, assumed, peak: &peak, reach: &reach }.findings());
        paths::explain(model, assumed, &load, &mut findings);
        let limits = limits::in_force(model, assumed, &reach);
        findings.extend(timeouts::findings(model, &peak, &reach, &limits));
        findings.extend(pools::findings(model, assumed, &peak, &reach, &limits));
        findings.extend(network_policies::findings(model, &peak, &reach, &limits));
        findings.extend(visitors.findings);
        findings.extend(drills::findings(model, assumed, &reach));
        findings.extend(unknown::findings(model, assumed, &reach));
        findings.extend(Evidence { model, assumed, peak: &peak, reach: &reach }.uncalled(&findings));
        for finding in &mut findings {
            report::finish(model, assumed, finding);
        }
        Self { load, peak, reach, visitors: visitors.moved, findings }
    }

    /// Returns the findings, and the grade of each service.
    pub(crate) fn report(&self, model: &Model<'a>, assumed: &Assumptions) -> ReadinessReport {
        verdicts::graded_report(self.findings.clone(), self.evidence(model, assumed))
    }

    fn evidence(&self, model: &Model<'a>, assumed: &Assumptions) -> BTreeMap<String, Verdict> {
        Evidence { model, assumed, peak: &self.peak, reach: &self.reach }.verdicts(&self.findings)
    }

    /// Returns the forecasts of all routes, also of those that the scenario does not touch, by service. The Services of
    /// the system are left out, unless they are exported or get requests through the mesh.
    pub(crate) fn all_routes(&self, model: &Model<'a>, assumed: &Assumptions) -> Vec<ServiceForecast> {
        let untouched = model.sites().filter(|site| !self.load.routes.contains_key(site));
        let mut forecasts: Vec<_> = untouched.map(|site| route::forecast(model, assumed, site)).collect();
        let is_loss = |one: &&ReadinessFinding| matches!(one.state, ReadinessState::Loss | ReadinessState::Accepted);
        let failing: BTreeSet<_> =
            self.findings.iter().filter(is_loss).filter_map(|one| one.cluster.as_deref()).collect();
        for (site, touched) in &self.load.routes {
            // A standby that lacks a dependency and has no finding leads these calls elsewhere by its own routes.
            let is_missed = touched.row.then_per_second >= MIN_CHANGE && failing.contains(site.cluster.as_str());
            if model.route(*site).is_some() || is_missed {
                let then_per_second = touched.forecast.then_per_second;
                forecasts.push(ServiceForecast { then_per_second, ..route::forecast(model, assumed, *site) });
            }
        }
        forecasts.retain(|one| {
            let is_called = one.requests_per_second > 0.0 || one.rate_then() > 0.0;
            !is_system_service(&one.service) || is_called || !model.exporters(&one.service).is_empty()
        });
        forecasts.sort_by(|a, b| a.service.cmp(&b.service).then_with(|| a.importer.cmp(&b.importer)));
        forecasts.iter_mut().for_each(|forecast| route::add_details(model, forecast));
        forecasts
    }
}

/// What would happen if a cluster or a region were down, or drained. A drain keeps the callers there alive, as the failure
/// of one service does, so it can meet more.
pub(crate) struct Trial {
    pub(crate) findings: Vec<ReadinessFinding>,
    /// The number of routes that were computed.
    pub(crate) work: usize,
}

impl Trial {
    pub(crate) fn new(model: &Model<'_>, domain: &FailureDomain) -> Self {
        Self::run(model, domain, |_, _| {})
    }

    /// Returns the findings of a trial, and the grade of each service.
    pub(crate) fn report(model: &Model<'_>, domain: &FailureDomain) -> ReadinessReport {
        let mut evidence = BTreeMap::new();
        let trial = Self::run(model, domain, |outcome, assumed| {
            for (service, verdict) in outcome.evidence(model, assumed) {
                let earlier = evidence.remove(&service).unwrap_or_else(|| verdict.clone());
                evidence.insert(service, evidence::weaker(earlier, verdict));
            }
        });
        verdicts::graded_report(trial.findings, evidence)
    }

    /// `inspect` sees the outcome of the loss, and then that of the drain.
    fn run<'a>(model: &Model<'a>, domain: &FailureDomain, mut inspect: impl FnMut(&Outcome<'a>, &Assumptions)) -> Self {
        let mut trial = Self { findings: vec![], work: 0 };
        let down = Assumptions { down: domain.clusters.clone(), ..Assumptions::default() };
        let drained = Assumptions { drained: domain.clusters.clone(), ..Assumptions::default() };
        for assumed in [down, drained] {
            let outcome = Outcome::new(model, &assumed);
            inspect(&outcome, &assumed);
            trial.add(outcome, assumed.down.is_empty());
        }
        trial
    }

    fn add(&mut self, Outcome { peak, mut findings, .. }: Outcome<'_>, only_if_drained: bool) {
        let known: BTreeSet<_> = self.findings.iter().map(report::subject).collect();
        findings.retain(|finding| !known.contains(&report::subject(finding)));
        self.findings.extend(findings.into_iter().map(|finding| ReadinessFinding { only_if_drained, ..finding }));
        self.work += peak.routes.len();
    }
}
