//! Names the causes of what is wrong. `isthmus status`, `isthmus check`, drills, the dashboard and the metric behind the
//! alerts all show this list.
//!
//! The `assessment` says which clusters and services are in trouble, and the problems say why. Each module below derives
//! symptoms from the state. A `symptom` becomes a problem once it has lasted for its time, so that a mesh that starts or
//! recovers stays quiet. What several clusters see is one problem.
//!
//! | module | symptoms |
//! | --- | --- |
//! | `clusters` | changed addresses, full disks, missing gateways, stopped members |
//! | `links` | missing paths, reinstalled clusters, packet loss, and the findings of gateways |
//! | `transit` | two clusters without an address that need each other |
//! | `federation` | members that do not replicate, a lost quorum, a single voter |
//! | `reported` | what members find themselves, and wrong clocks |
//! | `certificates` | authorities and certificates that expire |
//! | `deviations`, `causes`, `blame` | the calls that differ from their past, and the service at the end of each chain |
//! | `requests`, `latency`, `fault` | applications that hang, are overloaded, fail or are slow |
//! | `applications`, `advice` | where the requests of these applications go, and what to do |
//! | `incidents` | denied, rejected and failing callers, reset connections, and traffic that constraints rule out |
//! | `policies` | rejected policies that protect something |
//! | `network_policies` | calls between clusters that fail because a NetworkPolicy blocks them |
//! | `programs` | programs that keep crashing, and failed jobs |
//! | `services` | unhealthy endpoints, and exports that disagree |
//! | `public_hosts` | public certificates that are invalid, or expire |
//! | `public_dns` | public names that some or all of their clusters do not serve |
//! | `standbys` | standbys that would fail, or lack a guard |
//! | `unprotected` | requests that have moved to a cluster without a guard |

mod advice;
mod applications;
pub(crate) mod assessment;
pub(crate) mod blame;
mod causes;
mod certificates;
mod clusters;
mod deviations;
mod fault;
mod federation;
mod incidents;
mod latency;
mod links;
mod network_policies;
mod policies;
pub(crate) mod programs;
mod public_dns;
mod public_hosts;
mod reported;
mod requests;
mod services;
mod standbys;
mod symptom;
mod transit;
mod unprotected;

use std::collections::{BTreeMap, BTreeSet};

use self::{
    assessment::Assessment,
    blame::Blame,
    causes::history::History,
    deviations::{Call, OlderClusters},
    requests::Requests,
    standbys::Standbys,
    symptom::{Subject, Symptom},
};
use crate::{
    api::{
        Level,
        overview::{Problem, ProblemKind},
    },
    state::State,
};

/// The number of problems in an answer.
const MAX_PROBLEMS: usize = 20;
/// The number of problems in the metrics.
const MAX_COUNTED: usize = 500;

/// What is new since the last update. Symptoms that take a walk over all flows or services are derived only then.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct News {
    /// A step of the series has ended.
    pub(crate) step: bool,
    /// The traffic of some cluster.
    pub(crate) traffic: bool,
    /// The services of some cluster, their ports, or the clusters that report.
    pub(crate) exports: bool,
}

/// The problems of the mesh, and what it takes to find the next ones.
#[derive(Debug, Default)]
pub(crate) struct Diagnosis {
    /// At most [`MAX_PROBLEMS`], broken promises first, and then the most fundamental.
    pub(crate) problems: Vec<Problem>,
    /// Further ones, for the metrics.
    pub(crate) unlisted: Vec<Problem>,
    /// The number of problems that are not listed.
    pub(crate) omitted: usize,
    /// The part of all requests that failed in the last window, as their clients saw them.
    pub(crate) failed_ratio: f64,
    /// The part that proxies denied.
    pub(crate) denied_ratio: f64,
    /// The services at the end of the chains of calls, the most important first.
    pub(crate) blames: Vec<Blame>,
    /// The services whose own problems have a headline, each with that headline. The most fundamental comes first.
    pub(crate) headlines: Vec<(String, String)>,
    /// When each current symptom was first seen.
    first_seen_ms: BTreeMap<(Subject, String), u64>,
    older_clusters: OlderClusters,
    history: History,
    /// The harmed services whose cause is not known yet.
    pending: BTreeSet<String>,
    of_requests: Vec<Symptom>,
    of_exports: Vec<Symptom>,
    of_guards: Vec<Symptom>,
    of_network_policies: Vec<Symptom>,
    standbys: Standbys,
}

impl Diagnosis {
    pub(crate) fn update(&mut self, state: &State, assessment: &Assessment, news: News) {
        if self.older_clusters.update(state) || news.traffic || news.step {
            self.examine_requests(state);
        }
        if news.exports {
            self.of_exports = services::differing_ports(state);
        }
        if news.step {
            self.of_guards = unprotected::symptoms(state);
            self.of_network_policies = network_policies::symptoms(state);
            self.standbys.update(state);
        }
        let mut symptoms = clusters::symptoms(state, assessment);
        // The first symptom of a subject gives the text, and the member knows more about its sessions than control.
        symptoms.extend(federation::symptoms(state));
        symptoms.extend(reported::symptoms(state));
        symptoms.extend(certificates::symptoms(state));
        symptoms.extend(links::symptoms(state));
        symptoms.extend(transit::symptoms(state));
        symptoms.extend(programs::symptoms(state));
        symptoms.extend(services::unhealthy_endpoints(state));
        symptoms.extend(self.of_requests.iter().chain(&self.of_exports).cloned());
        symptoms.extend(policies::symptoms(state));
        symptoms.extend(self.of_network_policies.iter().cloned());
        symptoms.extend(incidents::symptoms(state, &self.pending));
        symptoms.extend(public_hosts::symptoms(state));
        symptoms.extend(public_dns::symptoms(state));
        // What is open now needs no forecast.
        let open =
            self.of_guards.iter().map(|one| Subject { kind: ProblemKind::StandbyUnprotected, ..one.subject.clone() });
        let open: BTreeSet<_> = open.collect();
        let forecasts = self.standbys.symptoms().filter(|one| !open.contains(&one.subject));
        symptoms.extend(self.of_guards.iter().chain(forecasts).cloned());
        let mut problems = self.lasting(symptoms, state.now_ms);
        blame::apply(&self.blames, &mut problems);
        self.problems = problems;
        // A notice must not take the place of a warning, nor a forecast that of an incident.
        self.problems.sort_by_key(|problem| {
            (!problem.kind.breaks_promise(), problem.kind.is_forecast(), problem.level < Level::Warning)
        });
        // Every mesh of two clusters has a single voter. People need to read that only once the voter is missing.
        let has_quorum = self.problems.iter().all(|problem| problem.kind != ProblemKind::NoQuorum);
        let is_latent = |problem: &mut Problem| has_quorum && problem.kind == ProblemKind::SingleVoter;
        let latent: Vec<_> = self.problems.extract_if(.., is_latent).collect();
        self.omitted = self.problems.len().saturating_sub(MAX_PROBLEMS);
        self.problems.truncate(MAX_COUNTED - latent.len());
        self.unlisted = self.problems.split_off(self.problems.len().min(MAX_PROBLEMS));
        self.unlisted.extend(latent);
    }

    /// Returns the problems that say how the pods of a service in one cluster answer.
    pub(crate) fn faults_of_pods(&self) -> impl Iterator<Item = &Problem> {
        use ProblemKind::{Errors, Hanging, Overloaded};
        let all = self.problems.iter().chain(&self.unlisted);
        all.filter(|problem| matches!(problem.kind, Errors | Hanging | Overloaded))
    }

    fn examine_requests(&mut self, state: &State) {
        let published: Vec<_> = self.older_clusters.with_published(state).collect();
        let mut requests = Requests::new(state);
        self.failed_ratio = requests.failed_ratio;
        self.denied_ratio = requests.denied_ratio;
        let differences = latency::differences(state, &requests, &published);
        let differences = differences.iter().map(|(from, deviation)| Call::new(state, from, deviation));
        let calls: Vec<_> = published.iter().copied().chain(differences).collect();
        self.of_requests.clear();
        self.blames.clear();
        let causes = causes::causes(state, &calls, &mut self.history);
        self.pending = causes.pending.into_iter().map(str::to_owned).collect();
        let harms = causes.list.iter().flat_map(|cause| &cause.harms);
        requests.add(state, harms.map(|(key, _)| key.service).collect());
        for cause in causes.list {
            let (symptoms, blame) = applications::symptoms(state, &requests, cause);
            self.of_requests.extend(symptoms);
            self.blames.extend(blame);
        }
    }

    /// Returns one problem for each subject with a symptom that has lasted for its time.
    fn lasting(&mut self, symptoms: Vec<Symptom>, now_ms: u64) -> Vec<Problem> {
        let earlier = std::mem::take(&mut self.first_seen_ms);
        let mut problems = BTreeMap::<Subject, Problem>::new();
        let mut headlines = BTreeMap::new();
        for symptom in symptoms {
            let key = symptom.identity();
            let since_ms = earlier.get(&key).map_or(now_ms, |since_ms| now_ms.min(*since_ms));
            self.first_seen_ms.insert(key, since_ms);
            if now_ms - since_ms < symptom.must_last_ms {
                continue;
            }
            let entry = problems.entry(symptom.subject.clone()).and_modify(|problem| symptom.add_cause_to(problem));
            let problem = entry.or_insert_with(|| symptom.to_problem(since_ms));
            problem.since_ms = problem.since_ms.min(since_ms);
            if let Some(headline) = symptom.headline {
                headlines.entry(symptom.subject).or_insert(headline);
            }
            if let Some(observer) = symptom.observer.filter(|observer| !problem.seen_from.contains(observer)) {
                problem.seen_from.push(observer);
            }
        }
        drop_explained_failures(&mut problems, |subject| headlines.contains_key(subject));
        let headlines = headlines.into_iter();
        self.headlines = headlines.filter_map(|(subject, headline)| Some((subject.service?, headline))).collect();
        problems.into_values().collect()
    }
}

/// Drops the bare statement that requests fail where another warning about their service says why. `names_cause` is true
/// for a statement that says why itself.
fn drop_explained_failures(problems: &mut BTreeMap<Subject, Problem>, names_cause: impl Fn(&Subject) -> bool) {
    use ProblemKind::{ConnectionsReset, PortsDiffer, RequestsFail, Unprotected};
    let explains = |problem: &&Problem| {
        problem.level >= Level::Warning
            && !problem.kind.is_forecast()
            && !matches!(problem.kind, RequestsFail | ConnectionsReset | PortsDiffer | Unprotected)
    };
    let explained: BTreeSet<_> = problems.values().filter(explains).map(|problem| problem.service.clone()).collect();
    problems.retain(|subject, _| {
        subject.kind != RequestsFail || !explained.contains(&subject.service) || names_cause(subject)
    });
}
