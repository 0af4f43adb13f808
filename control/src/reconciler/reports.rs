//! Handles the reports of proxies and gateways, and the heartbeats of other clusters.

use std::time::Duration;

use isthmus_mesh::{name::ClusterName, statement::Content};
use isthmus_wire::{federation::SignedStatement, feed::Report};
use prost::Message as _;

use super::{Reconciler, ingresses};
use crate::{clients::Role, failover::Caller, health::Via, remote_clusters};

impl Reconciler {
    /// Records a report. Loads of services count only from proxies, paths and heartbeats only from gateways.
    pub(super) fn handle_report(&mut self, stream: u64, role: Role, mut report: Report) {
        self.measure(stream, &report);
        self.record_public_hosts(stream, &report);
        self.remember_calls(stream, &mut report);
        self.record_fences(stream, &report.fences);
        if let Some(trust) = &report.trust {
            self.clients.set_trust(stream, trust);
        }
        let now = self.now_ms();
        for requests in &report.clusters {
            self.health.record_requests(requests, now);
        }
        if let Some(client) = self.clients.by_stream(stream).filter(|_| role == Role::Proxy) {
            let (identity, now) = (client.identity.to_string(), Duration::from_millis(now));
            let caller = Caller { identity: &identity, proxy: &client.name };
            report.services.iter().for_each(|load| self.failover.record_load(caller, load, now));
            if let Some(open) = &report.open {
                let services = &self.compiled.failover_by_service;
                self.failover.connections.record(stream, &open.counts, now, |service, cluster| {
                    services.get(service).map(|failover| &failover.tier_list).is_some_and(|list| {
                        list.excluded.contains_key(cluster) || list.clusters().any(|one| one.name == *cluster)
                    })
                });
            }
        }
        let Some(gateway) = self.gateway_streams.get(&stream).filter(|_| role == Role::Gateway).cloned() else {
            return;
        };
        for path in report.paths {
            self.health.record_path(&gateway, path, now);
        }
        for heartbeat in report.heartbeats {
            match SignedStatement::decode(heartbeat.as_slice()) {
                Ok(heartbeat) => self.verify_heartbeat(&heartbeat),
                Err(error) => tracing::warn!(%error, gateway, "a gateway reported an invalid heartbeat"),
            }
        }
    }

    fn record_public_hosts(&mut self, stream: u64, report: &Report) {
        let now_ms = self.now_ms();
        let client = self.clients.by_stream(stream).filter(|client| client.role == Role::Proxy);
        let Some(client) = client.filter(|_| !report.public_hosts.is_empty()) else { return };
        let sender = ingresses::Sender { stream, client, caller: self.observed.caller_name(client) };
        self.ingresses.record(sender, report, &self.compiled.resources, now_ms);
    }

    /// Verifies a heartbeat that arrived through a tunnel, and handles it. Those from the federation member are
    /// verified already.
    fn verify_heartbeat(&mut self, heartbeat: &SignedStatement) {
        let Ok(cluster) = heartbeat.cluster.parse::<ClusterName>() else { return };
        // The member and each gateway bring the same heartbeat. A further copy has no effect, whoever has signed it.
        if self.health.has_heartbeat(&cluster, remote_clusters::version_of(heartbeat)) {
            return;
        }
        let Some(key) = self.federation.key_for(&cluster, heartbeat) else { return };
        match remote_clusters::verify(&self.settings.mesh, heartbeat, key) {
            Ok(_) => self.handle_heartbeat(heartbeat, Via::Tunnel),
            Err(error) => {
                self.metrics.statements_received.with_label_values(&["forged"]).inc();
                tracing::warn!(%error, "a heartbeat from a tunnel is rejected");
            }
        }
    }

    /// Records a verified heartbeat, unless it is not newer than the last one.
    pub(super) fn handle_heartbeat(&mut self, heartbeat: &SignedStatement, via: Via) {
        let Ok(Content::Heartbeat(content)) = serde_json::from_slice(&heartbeat.content) else { return };
        let Ok(cluster) = heartbeat.cluster.parse() else { return };
        let now = self.now_ms();
        if via == Via::Member && cluster != self.settings.cluster {
            self.known_addresses.confirm(&self.settings.advertised_gateways);
        }
        if self.health.record_heartbeat(&cluster, crate::remote_clusters::version_of(heartbeat), &content, via, now) {
            self.metrics.heartbeats_received.with_label_values(&[via.as_str()]).inc();
            self.failover.demand.on_heartbeat(&cluster, &content);
            self.failover.limits.on_heartbeat(&cluster, content);
        }
    }
}
