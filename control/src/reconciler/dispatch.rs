//! Handles each message of the reconciler.

use crate::{api::LargeTable, clients::Role, health::Via, reconciler::Input, registry::RegisteredWorkload};

use super::{Message, Reconciler, unix_ms};

impl Reconciler {
    /// Handles a message from the queue. A response fails only if its request was abandoned.
    pub(super) fn handle(&mut self, message: Message) {
        match message {
            Message::Input(input) => self.handle_input(input),
            Message::PeerIngresses(peers) => self.ingresses.set_peers(peers),
            Message::IngressAddresses(addresses) => self.ingresses.set_addresses(addresses),
            Message::DnsProblem(problem) => self.observed.dns_problem = problem,
            Message::NetworkPolicies(policies) => self.observed.network_policies = policies,
            Message::RotatedMembers(members) => {
                // A version that an earlier key has signed must not outrank later heartbeats.
                for cluster in self.federation.set_rotated_members(members) {
                    self.health.reset_version(&cluster);
                }
            }
            Message::OwnCard(inherited) => self.receive_own_card(inherited),
            Message::PeerCalls(calls) => self.call_store.memory.merge(calls, unix_ms()),
            Message::StoredActiveClusters(response) => self.receive_active_clusters(response),
            Message::StoredInheritance(response) => self.receive_inheritance(response),
            Message::StartOperation { request, group, reply } => {
                let started = self.start_operation(request, group);
                self.respond_when_saved(reply, started);
            }
            Message::ClaimSwitchover(request, reply) => _ = reply.send(self.claim_switchover(&request)),
            Message::SwitchOver(step, reply) => _ = reply.send(self.switch_over(step)),
            Message::EndSingleActive(request, reply) => _ = reply.send(self.end_single_active(request)),
            Message::Observe(reply) => _ = reply.send(self.observe()),
            Message::ListSwitchovers(reply) => _ = reply.send(self.failover.single_active.states()),
            Message::ListFailover(reply) => _ = reply.send(self.whole_failover_rows()),
            Message::ListCalls(reply) => _ = reply.send(self.call_store.memory.to_saved()),
            Message::ListCompiledTexts(reply) => {
                _ = reply.send(self.addresses.is_saved().then(|| self.compiled_texts.clone()));
            }
            Message::ReadRehearsalInputs(reply) => _ = reply.send(self.rehearsal_inputs()),
        }
    }

    fn handle_input(&mut self, input: Input) {
        match input {
            Input::Sources(sources) => {
                let topologies = self.topology().zip(sources.topology.as_deref());
                let has_same_settings = topologies.is_some_and(|(old, new)| old.has_same_infrastructure(new));
                self.sources = Some(sources);
                // The settings list all nodes, which a change of a pod should not copy.
                if has_same_settings {
                    self.schedule.request();
                } else {
                    self.refresh_settings();
                }
            }
            Input::ResolvedAddresses(resolved) => {
                self.settings.resolved = resolved;
                self.refresh_settings();
            }
            Input::CaRoots(roots) => {
                self.settings.configured.roots = roots;
                self.refresh_settings();
            }
            Input::RevocationLists(lists) => {
                self.settings.configured.revocation_lists = lists;
                self.refresh_settings();
            }
            Input::IstioRoots(roots) => {
                if let Some(istio) = &mut self.settings.configured.istio {
                    istio.roots = Some(roots);
                }
                self.refresh_settings();
            }
            Input::RemoteClusters(remote_clusters) => {
                if !self.federation.remote_clusters.as_ref().is_some_and(|known| known.is_same(&remote_clusters)) {
                    self.reset_rekeyed_clusters(&remote_clusters);
                    self.inherit_operations(&remote_clusters);
                    self.federation.remote_clusters = Some(remote_clusters);
                    self.refresh_operations();
                    self.schedule.request();
                }
            }
            Input::OwnStatements(published, reply) => {
                self.adopt_published(&published);
                let _ = reply.send(());
            }
            Input::Heartbeat(heartbeat) => self.handle_heartbeat(&heartbeat, Via::Member),
            Input::FederationStatus(status) => {
                if status.expelled != self.federation.status.expelled || status.voters != self.federation.status.voters
                {
                    self.review_single_active();
                }
                self.federation.status = status;
                self.federation.is_watching = true;
                self.federation.mark_committed(&mut self.failover.operations);
            }
            Input::WatchClosed => self.federation.is_watching = false,
            Input::PublisherStatus(status) => {
                if status.active != self.federation.publisher.active {
                    self.review_single_active();
                }
                self.federation.publisher = status;
                self.federation.mark_committed(&mut self.failover.operations);
                self.send_active_state();
            }
            Input::PeerState(state) => self.load_peer_state(state),
            Input::ActiveState(state) => self.apply_active_state(*state),
            Input::ReadGauges(reply) => drop(reply.send(self.gauges())),
            Input::ExportState(reply) => {
                let _ = reply.send(self.replica_state());
            }
            Input::ListOperators(reply) => drop(reply.send(self.effective_operators())),
            Input::ListRows(reply) => {
                let _ = reply.send(self.rows(&LargeTable::ALL));
            }
            Input::ListTables(large, reply) => drop(reply.send(self.rows(large.as_slice()))),
            Input::CancelOperation(name, request, reply) => {
                let cancelled = self.cancel_operation(&name, request);
                self.respond_when_saved(reply, cancelled);
            }
            Input::ListRollouts(reply) => drop(reply.send(self.rollouts.reports())),
            Input::SkipInRollouts(request, reply) => {
                let skipped = self.skip_in_rollouts(&request);
                self.respond_when_saved(reply, skipped);
            }
            Input::AwaitCommit(name, reply) => self.federation.await_commit(name, reply, &mut self.failover.operations),
            Input::Simulate(scenario, reply) => {
                let _ = reply.send(self.simulate(&scenario));
            }
            input => self.handle_client(input),
        }
    }

    /// Handles an input from a client of the feed.
    fn handle_client(&mut self, input: Input) {
        match input {
            Input::ClientConnected { stream, role, name, identity, served_by } => {
                self.metrics.clients.inc();
                if role == Role::Gateway {
                    self.gateway_streams.insert(stream, name.clone());
                }
                self.clients.connect(stream, role, &name, identity, served_by);
            }
            Input::UpdateSent { stream, nonce, version, keys } => {
                self.clients.update_sent(stream, nonce, version, keys)
            }
            Input::UpdateAcked { stream, nonce, refusals } => {
                self.metrics.nacks.inc_by(refusals.len() as u64);
                self.clients.update_acked(stream, nonce, refusals);
            }
            Input::Register { stream, workload, reply } => {
                let _ = reply.send(self.register(stream, *workload));
            }
            Input::Unregister { stream } => self.unregister(stream),
            Input::ForgetProxy(name) => self.forget_proxy(&name),
            Input::RegistrationRejected { stream, reason } => {
                self.metrics.registrations_refused.inc();
                self.clients.set_registration(stream, "", Some(reason));
            }
            Input::Report { stream, role, report } => self.handle_report(stream, role, report),
            Input::ClientDisconnected { stream } => self.client_disconnected(stream),
            // Only programs of earlier releases send the other inputs, and `compat` turns those into messages.
            _ => {}
        }
    }

    fn register(&mut self, stream: u64, workload: RegisteredWorkload) -> Result<(), String> {
        let zone = workload.locality.zone.clone();
        let result = self.registry.register(stream, workload).map_err(|error| error.to_string());
        self.clients.set_registration(stream, &zone, result.clone().err());
        match result {
            // The first compilation waits for the sidecars.
            Ok(changes_endpoint) if changes_endpoint || !self.outputs.has_snapshot() => {
                self.schedule.request();
            }
            Ok(_) => {}
            Err(_) => self.metrics.registrations_refused.inc(),
        }
        result.map(|_| ())
    }

    fn unregister(&mut self, stream: u64) {
        let now = self.now_ms();
        // A stream has no client once its node proxy has opened a newer one for the pod.
        let Some(id) = self.clients.set_left(stream).and_then(|name| name.parse().ok()) else { return };
        let Some(workload) = self.registry.endpoints().get(&id) else { return };
        let pod = (workload.identity.namespace().into(), id.clone());
        if self.registry.unregister(stream, &id, now) {
            self.compiler.withdraw(pod);
            self.schedule.request();
        }
    }

    fn forget_proxy(&mut self, name: &str) {
        self.clients.forget_proxy(name);
        if self.registry.forget(name) {
            self.schedule.request();
        }
    }

    fn client_disconnected(&mut self, stream: u64) {
        let now = self.now_ms();
        self.metrics.clients.dec();
        if self.registry.disconnected(stream, now) {
            self.schedule.request();
        }
        self.clients.disconnect(stream, now);
        self.call_store.memory.disconnect(stream);
        self.review_single_active();
        if let Some(gateway) = self.gateway_streams.remove(&stream)
            && !self.gateway_streams.values().any(|other| *other == gateway)
        {
            self.health.remove_gateway(&gateway);
        }
    }
}
