//! Connects the single-active services to the reconciler. They are decided at each compilation, so that a proxy gets a
//! fence together with the tiers that belong to it.

use std::sync::Arc;

use isthmus_api::SwitchoverRequest;
use isthmus_mesh::{
    model::Resource,
    name::ServiceName,
    single_active::Command,
    statement::{ClusterInfo, Content, operation::validate_text, single_active::Record},
};
use isthmus_wire::feed::FenceReport;
use tokio::sync::watch;

use super::{Reconciler, compiler::Compiled, unix_ms};
use crate::{
    api::Event,
    failover::single_active::{
        Inputs,
        store::{StoreRequest, StoreResponse},
    },
};

impl Reconciler {
    /// Decides on the single-active services, and adds the results to a compilation.
    pub(super) fn with_single_active(&mut self, mut compiled: Compiled) -> Compiled {
        let is_leading = self.ensure_active().is_ok();
        self.record_store.set_leading(is_leading);
        let inputs = Inputs {
            cluster: &self.settings.cluster,
            is_leading,
            remote_clusters: self.remote_clusters.as_deref(),
            health: &self.health,
            resources: &compiled.resources,
            workloads: self.registry.endpoints(),
            clients: &self.clients,
            contents: &compiled.contents,
            store: &self.record_store,
            now_ms: self.now_ms(),
            unix_ms: unix_ms(),
        };
        let changed = self.failover.single_active.advance(&mut compiled.failover_by_service, &inputs);
        // Without the other clusters, policies and records may be missing.
        self.record_store.request(self.remote_clusters.is_some().then(|| self.failover.single_active.records()));
        for (service, record) in &changed {
            self.record_switchover(event(service, record));
        }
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

    pub(super) fn attach_record_store(&mut self, requests: watch::Sender<StoreRequest>) {
        self.record_store.requests = requests;
        self.schedule_compile();
    }

    pub(super) fn receive_stored_records(&mut self, response: StoreResponse) {
        if self.record_store.receive(response) {
            self.schedule_compile();
        }
        self.review_single_active();
    }

    /// Decides again after a change that needs no compilation otherwise.
    pub(super) fn review_single_active(&mut self) {
        if !self.failover.single_active.is_empty() {
            self.schedule_compile();
        }
    }

    /// Takes the records that this cluster has published in an earlier run.
    pub(super) fn adopt_single_active(&mut self, published: &[Content]) {
        for (service, view) in published.iter().filter_map(Content::cluster_info).flat_map(|info| &info.single_active) {
            self.failover.single_active.adopt(service, &view.record);
        }
        self.review_single_active();
    }

    pub(super) fn record_fences(&mut self, stream: u64, reports: &[FenceReport]) {
        for report in reports {
            let Some(client) = self.clients.by_stream(stream) else { return };
            if self.failover.single_active.record(stream, &client.name, report) {
                self.schedule_compile();
            }
        }
    }

    /// Takes one step of a switchover.
    pub(super) fn switch_over(&mut self, request: SwitchoverRequest) -> Result<Record, String> {
        self.ensure_active()?;
        validate_text("the reason", &request.reason).map_err(|error| error.to_string())?;
        validate_text("the author", &request.author).map_err(|error| error.to_string())?;
        let record = self.failover.single_active.handle(&request)?;
        let mut event = Event { author: request.author, reason: request.reason, ..event(&request.service, &record) };
        if request.command == Command::Force {
            event.change.push_str(" (forced)");
        }
        self.record_switchover(event);
        self.schedule_compile();
        Ok(record)
    }

    fn record_switchover(&mut self, event: Event) {
        tracing::info!(service = %event.subject, state = %event.change, "a single-active service has changed");
        self.failover.history.add(event);
        self.persist();
    }
}

fn event(service: &ServiceName, record: &Record) -> Event {
    Event {
        at_ms: unix_ms(),
        kind: "service".into(),
        subject: service.to_string(),
        change: record.to_string(),
        reason: format!("switchover, term {}", record.term),
        author: String::new(),
    }
}

/// Keeps the allocation of an equal value, by which later steps know that it is unchanged.
fn unchanged_or<T: PartialEq>(known: Option<&Arc<T>>, new: T) -> Arc<T> {
    known.filter(|known| ***known == new).cloned().unwrap_or_else(|| Arc::new(new))
}
