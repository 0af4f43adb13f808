//! Connects the single-active services to the reconciler. They are decided at each compilation, so that a proxy gets a
//! fence together with the tiers that belong to it.

use std::sync::Arc;

use isthmus_api::{ClaimRequest, EndRequest, SwitchoverStep};
use isthmus_mesh::{
    model::Resource,
    name::ServiceName,
    single_active::{Command, Occupied},
    statement::{ClusterInfo, Content, operation::validate_text, single_active::Decision},
};
use isthmus_wire::feed::FenceReport;

use super::{Reconciler, compiler::Compiled, unix_ms};
use crate::{
    api::Event,
    durable::Response,
    failover::single_active::{Inputs, store::ActiveClusters},
};

impl Reconciler {
    /// Decides on the single-active services, and adds the results to a compilation.
    pub(super) fn with_single_active(&mut self, mut compiled: Compiled) -> Compiled {
        self.decide_single_active(&mut compiled);
        let fences = self.failover.single_active.fences();
        if fences.services.is_empty() {
            return compiled;
        }
        let endpoints = self.failover.single_active.reduced_endpoints(&compiled.resources);
        for resource in endpoints.into_iter().chain([Resource::Fences(fences)]) {
            let key = resource.key();
            let resource = unchanged_or(self.compiled.resources.get(key.as_str()), resource);
            compiled.resources.insert(key.into(), resource);
        }
        if let Some(info) = compiled.contents.get("card").and_then(|card| card.cluster_info()).cloned() {
            let card = Content::ClusterInfo(ClusterInfo { single_active: self.failover.single_active.views(), ..info });
            compiled.contents.insert(card.key(), unchanged_or(self.compiled.contents.get("card"), card));
        }
        // The proxies of the other replica must not wait for the next tick.
        self.send_active_state();
        compiled
    }

    fn decide_single_active(&mut self, compiled: &mut Compiled) {
        let is_leading = self.ensure_active().is_ok();
        self.active_clusters.set_leading(is_leading);
        let inputs = Inputs {
            cluster: &self.settings.cluster,
            is_leading,
            remote_clusters: self.federation.remote_clusters.as_deref(),
            operators: &self.operators_under(compiled),
            federation: &self.federation.status,
            liveness: &self.health.liveness(self.now_ms()),
            has_gateway: !self.gateway_streams.is_empty(),
            manager_fences: &|service| self.compiler.manager_fences(service),
            resources: &compiled.resources,
            workloads: self.registry.endpoints(),
            clients: &self.clients,
            store: &self.active_clusters,
            now_ms: self.now_ms(),
            unix_ms: unix_ms(),
        };
        let changed = self.failover.single_active.advance(&mut compiled.failover_by_service, &inputs);
        self.active_clusters.request(Some(self.failover.single_active.active_clusters()));
        for (service, decision) in &changed {
            self.record_switchover(event(service, decision));
        }
    }

    pub(super) fn receive_active_clusters(&mut self, response: Response<ActiveClusters>) {
        // The first compilation waits for the first response.
        if self.active_clusters.last().is_none() || response.value.as_ref().ok() != self.active_clusters.last() {
            self.schedule.request();
        }
        self.active_clusters.receive(response);
        self.review_single_active();
    }

    /// Decides again after a change that needs no compilation otherwise.
    pub(super) fn review_single_active(&mut self) {
        if !self.failover.single_active.is_empty() {
            self.schedule.request();
        }
    }

    pub(super) fn record_fences(&mut self, stream: u64, reports: &[FenceReport]) {
        for report in reports {
            let Some(client) = self.clients.by_stream(stream) else { return };
            if self.failover.single_active.record(stream, &client.name, report) {
                self.schedule.request();
            }
        }
    }

    /// Handles the claim of a command. Returns who occupies the switchover, if the claim is refused.
    pub(super) fn claim_switchover(&mut self, request: &ClaimRequest) -> Result<Option<Occupied>, String> {
        self.check_command(&request.author, "")?;
        let now_ms = self.now_ms();
        Ok(self.failover.single_active.service_mut(&request.service)?.claim(request, now_ms).err())
    }

    /// Takes one step of a switchover.
    pub(super) fn switch_over(&mut self, step: SwitchoverStep) -> Result<Decision, String> {
        self.check_command(&step.request.author, &step.request.reason)?;
        let now_ms = self.now_ms();
        let decision = self.failover.single_active.service_mut(&step.request.service)?.handle(&step, now_ms)?;
        let request = step.request;
        let mut event = Event { author: request.author, reason: request.reason, ..event(&request.service, &decision) };
        if request.command == Command::Force {
            event.change.push_str(" (forced)");
        }
        self.record_switchover(event);
        self.schedule.request();
        Ok(decision)
    }

    /// Lets all clusters serve a service again.
    pub(super) fn end_single_active(&mut self, request: EndRequest) -> Result<Decision, String> {
        self.check_command(&request.author, &request.reason)?;
        let decision = self.failover.single_active.service_mut(&request.service)?.end(request.term)?;
        self.record_switchover(Event {
            author: request.author,
            reason: request.reason,
            ..event(&request.service, &decision)
        });
        self.schedule.request();
        Ok(decision)
    }

    fn check_command(&self, author: &str, reason: &str) -> Result<(), String> {
        self.ensure_active()?;
        validate_text("the reason", reason).map_err(|error| error.to_string())?;
        validate_text("the author", author).map_err(|error| error.to_string())
    }

    fn record_switchover(&mut self, event: Event) {
        tracing::info!(service = %event.subject, state = %event.change, "a single-active service has changed");
        self.failover.history.add(event);
        self.persist();
    }
}

fn event(service: &ServiceName, decision: &Decision) -> Event {
    let record = &decision.record;
    Event {
        at_ms: unix_ms(),
        kind: "service".into(),
        subject: service.to_string(),
        change: if decision.ended_ms.is_some() { "all clusters serve it again".into() } else { record.to_string() },
        reason: format!("switchover, term {}", record.term),
        author: String::new(),
    }
}

/// Keeps the allocation of an equal value, by which later steps know that it is unchanged.
fn unchanged_or<T: PartialEq>(known: Option<&Arc<T>>, new: T) -> Arc<T> {
    known.filter(|known| ***known == new).cloned().unwrap_or_else(|| Arc::new(new))
}
