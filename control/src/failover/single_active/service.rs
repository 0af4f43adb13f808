//! One single-active service: gives its arbiter the facts and the commands, and returns its results.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_api::{ClaimRequest, SwitchoverRow, SwitchoverState, SwitchoverStep};
use isthmus_config::compile::Resources;
use isthmus_dashboard::summary::internal::ClusterProblem;
use isthmus_mesh::{
    model::{Fence, Resource},
    name::{ClusterName, EndpointId, ServiceName},
    single_active::{Arbiter, Command, Facts, Memory, Occupied, Ownership},
    statement::{
        annex::Annex,
        single_active::{Decision, Phase, Record, Term, View},
    },
};
use isthmus_wire::feed::FenceReport;
use serde::{Deserialize, Serialize};

use super::{inputs::Inputs, problems::Situation, servers::Servers};

/// What a replica of control keeps on its own disk of a service. Only release 0.4.0 reads the record and the peers here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub(super) record: Record,
    pub(super) peers: BTreeSet<ClusterName>,
    servers: BTreeSet<EndpointId>,
}

#[derive(Debug)]
pub(crate) struct Service {
    name: ServiceName,
    cluster: ClusterName,
    arbiter: Arbiter,
    /// Those of the last compilation.
    facts: Facts,
    servers: Servers,
    ownership: Ownership,
    has_unmeshed_endpoints: bool,
    store_error: Option<String>,
    /// True if its namespace has too many decisions for this service to get its first. It stays closed then.
    pub(super) is_beyond_limit: bool,
}

impl Service {
    pub(super) fn new(name: &ServiceName, inputs: &Inputs<'_>) -> Self {
        Self {
            name: name.clone(),
            cluster: inputs.cluster.clone(),
            arbiter: Arbiter::new(inputs.cluster.clone(), fastrand::u64(..)),
            facts: Facts::default(),
            servers: Servers::default(),
            ownership: Ownership::default(),
            has_unmeshed_endpoints: false,
            store_error: None,
            is_beyond_limit: false,
        }
    }

    /// Forgets all that a new run of control would not know.
    pub(super) fn restart(&mut self, inputs: &Inputs<'_>) {
        let previous = std::mem::replace(&mut self.arbiter, Arbiter::new(self.cluster.clone(), fastrand::u64(..)));
        previous.memory().inspect(|memory| self.recall(memory, inputs));
    }

    pub(super) fn recall(&mut self, memory: &Memory, inputs: &Inputs<'_>) {
        let record = &memory.decision.record;
        if self.decision().is_none() && record.active == self.cluster && record.phase != Phase::Serving {
            self.ownership = Ownership::unknown(inputs.now_ms);
        }
        self.arbiter.recall(memory);
    }

    /// `had_endpoints` is true if the service had local endpoints in the previous compilation.
    pub(super) fn advance(
        &mut self,
        mut facts: Facts,
        had_endpoints: bool,
        saved: Option<&Saved>,
        inputs: &Inputs<'_>,
    ) {
        facts.may_decide &= !self.is_beyond_limit;
        facts.was_unfenced = had_endpoints && !self.is_in_force();
        self.servers.ids.extend(saved.into_iter().flat_map(|saved| saved.servers.iter().cloned()));
        facts.servers = self.servers.update(&self.name, inputs);
        self.has_unmeshed_endpoints = inputs.resource(&format!("unmeshed/{}", self.name)).is_some();
        self.store_error = inputs.store.error().map(str::to_owned);
        self.arbiter.advance(&facts);
        self.facts = facts;
    }

    pub(super) fn is_in_force(&self) -> bool {
        self.arbiter.is_in_force(&self.facts)
    }

    pub(super) fn is_decided(&self) -> bool {
        self.arbiter.decision_in_force().is_some()
    }

    pub(super) fn active(&self) -> &ClusterName {
        &self.arbiter.record().active
    }

    pub(super) fn decision(&self) -> Option<&Decision> {
        self.arbiter.decision()
    }

    pub(super) fn memory(&self) -> Option<Memory> {
        self.arbiter.memory()
    }

    pub(super) fn to_saved(&self) -> Saved {
        let peers = self.memory().map(|memory| memory.peers).unwrap_or_default();
        Saved { record: self.arbiter.record().clone(), peers, servers: self.servers.ids.clone() }
    }

    pub(super) fn record(&mut self, stream: u64, proxy: &str, report: &FenceReport) -> bool {
        self.facts.servers.contains_key(proxy) && self.servers.record(stream, report)
    }

    pub(crate) fn claim(&mut self, request: &ClaimRequest, now_ms: u64) -> Result<(), Occupied> {
        self.ownership.claim(request.owner, request.claim, &request.author, now_ms)
    }

    /// Takes one step of a switchover, and returns the decision after it.
    pub(crate) fn handle(&mut self, step: &SwitchoverStep, now_ms: u64) -> Result<Decision, String> {
        let request = &step.request;
        if let (Command::Force, Some(result)) = (&request.command, &request.result) {
            // A command of release 0.4.0 sends only the record.
            let forced = step.decisions.first().cloned().unwrap_or_else(|| result.clone().into());
            if forced.is_credible(self.facts.unix_ms) {
                self.arbiter.learn(&forced);
            }
            return Ok(self.current());
        }
        // The old cluster takes part in a switchover that is claimed at the new cluster.
        let is_at_new_cluster =
            request.command == Command::Force || matches!(self.arbiter.record().phase, Phase::Holding { .. });
        if is_at_new_cluster {
            self.ownership.check(step.owner, now_ms).map_err(|occupied| occupied.to_string())?;
        }
        self.facts.relayed.clone_from(&step.decisions);
        let handled = self.arbiter.handle(&request.command, request.term, &self.facts);
        self.facts.relayed.clear();
        handled.map_err(|objection| format!("{} refuses: {objection}", self.cluster))?;
        Ok(self.current())
    }

    /// Ends the mode, and returns the decision that says so.
    pub(crate) fn end(&mut self, seen: Term) -> Result<Decision, String> {
        self.arbiter.end(seen, &self.facts).map_err(|objection| format!("{} refuses: {objection}", self.cluster))?;
        Ok(self.current())
    }

    fn current(&self) -> Decision {
        self.decision().cloned().unwrap_or_else(|| self.arbiter.record().clone().into())
    }

    /// Returns the endpoints of a standby without the proxies that are connected and do not report, if there are any.
    /// Older proxies know no fences, but refuse a service of which they are no endpoint.
    pub(super) fn without_older_proxies(&self, resources: &Resources) -> Option<Resource> {
        if *self.active() == self.cluster || !self.facts.is_in_mesh {
            return None;
        }
        let key = format!("endpoints/{}", self.name);
        let Resource::Endpoints(all) = &**resources.get(key.as_str())? else { return None };
        let mut kept = all.clone();
        let servers = &self.facts.servers;
        kept.local.retain(|endpoint| servers.get(endpoint.id.as_str()).is_none_or(|reports| !reports.contains(&None)));
        (kept != *all).then_some(Resource::Endpoints(kept))
    }

    pub(super) fn fence(&self) -> Option<Fence> {
        Some(Fence { ports: self.servers.ports.clone(), ..self.arbiter.fence(&self.facts)? })
    }

    pub(super) fn view(&self) -> Option<View> {
        self.arbiter.view(&self.facts).filter(|_| self.arbiter.may_serve(&self.facts))
    }

    pub(super) fn add_to(&self, annex: &mut Annex) {
        annex
            .single_active
            .extend(self.arbiter.report(&self.facts).map(|report| (self.name.clone(), Arc::new(report))));
        let consents = self.arbiter.consents(&self.facts);
        annex.consents.extend((!consents.is_empty()).then(|| (self.name.clone(), consents)));
    }

    pub(super) fn state(&self) -> SwitchoverState {
        let unheard = self.facts.members.iter().filter(|(_, member)| member.has_service && !member.is_heard());
        let problems = self.problems().into_iter().map(|problem| format!("{}; {}", problem.text, problem.remedy));
        let mut state = SwitchoverState::from(SwitchoverRow {
            service: self.name.clone(),
            cluster: self.cluster.clone(),
            mode: self.facts.mode(),
            record: self.arbiter.record().clone(),
            confirmed: self.arbiter.can_step(&self.facts),
            serving: self.arbiter.is_serving(),
            may_serve: self.arbiter.may_serve(&self.facts),
            ready: self.facts.is_ready,
            unheard: unheard.map(|(name, _)| name.clone()).collect(),
            problems: problems.chain(self.situation().without_policy()).collect(),
        });
        state.decision = self.arbiter.decision_in_force().cloned();
        state
    }

    pub(super) fn problems(&self) -> Vec<ClusterProblem> {
        self.limit_problem().map_or_else(|| self.situation().problems(), |problem| vec![problem])
    }

    pub(super) fn limit_problem(&self) -> Option<ClusterProblem> {
        (self.is_beyond_limit && !self.is_decided()).then(|| self.situation().beyond_limit())
    }

    fn situation(&self) -> Situation<'_> {
        Situation {
            service: &self.name,
            cluster: &self.cluster,
            arbiter: &self.arbiter,
            facts: &self.facts,
            has_unmeshed_endpoints: self.has_unmeshed_endpoints,
            store_error: self.store_error.as_deref(),
        }
    }
}
