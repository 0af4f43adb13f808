//! Asks each state machine what is due, starts that, and brings the results back.

use std::sync::Arc;

use isthmus_mesh::model::NodePod;
use isthmus_wire::node::{Add, Instance, agent_message::Message};

use super::{Proxy, Service};
use crate::{
    ambient::{
        generations::Role,
        jobs::{Output, Site},
        pod::{Action, Context, Done},
        probes::Targets,
    },
    namespace::enter_host,
    pods::Event,
};

/// A job that has ended.
pub(super) enum Finished {
    Pod { uid: String, serial: u64, result: Box<Result<Output, String>> },
    Probes { targets: Targets, result: Result<(), String> },
}

impl Service {
    pub(super) fn step(&mut self) {
        let role = self.update_role();
        if role.is_working {
            self.step_probes();
        }
        if self.has_feed && role.is_leader {
            // An agent without ambient mode could never let a held pod start.
            let has_mode = !matches!(self.proxy, Proxy::Unconfigured);
            self.holds.update(self.listed.values().map(Arc::as_ref).filter(|_| has_mode));
        } else {
            self.holds.leave_to_leader();
        }
        let open = self.sandboxes.iter().filter(|(_, tracked)| tracked.namespace.is_some());
        let contexts: Vec<_> = open.map(|(uid, it)| (uid.clone(), self.context(uid, it.pod.sandbox(), role))).collect();
        for (uid, context) in contexts {
            let Some(tracked) = self.sandboxes.get_mut(&uid) else { continue };
            let actions = tracked.pod.poll(&context);
            if tracked.pod.live_instance().is_none() {
                tracked.listeners = None;
            }
            if !tracked.pod.is_busy()
                && let Some(plugin) = tracked.plugin.take()
                && tracked.pod.may_start()
            {
                // The plugin may have given up.
                let _ = plugin.send(());
            }
            actions.into_iter().for_each(|action| self.act(&uid, action));
        }
    }

    pub(super) fn context(&self, uid: &str, sandbox: u64, role: Role) -> Context {
        let listed = self.listed.get(uid).cloned();
        let are_probes_ready = listed.as_ref().is_none_or(|pod| self.probes.cover(pod));
        Context {
            now: self.now(),
            listed,
            role,
            others: self.generations.others(uid, sandbox),
            are_probes_ready,
            is_removed: self.removed_at.is_some(),
        }
    }

    pub(super) fn act(&mut self, uid: &str, action: Action) {
        let Some(tracked) = self.sandboxes.get(uid) else { return };
        let sandbox = tracked.pod.sandbox();
        let listeners = tracked.listeners.clone();
        match (action, tracked.namespace.clone()) {
            (Action::Withdraw(id), _) => self.send(Message::Withdraw(Instance { id }), None),
            (Action::Retire(id), _) => self.send(Message::Retire(Instance { id }), None),
            (Action::Add { id, location }, Some(namespace)) => {
                self.supply.allow(id, &namespace);
                let add = Add {
                    id,
                    pod_uid: uid.to_owned(),
                    sandbox,
                    address: location.address.to_string(),
                    nameservers: location.nameservers.iter().map(ToString::to_string).collect(),
                    listeners: listeners.iter().flat_map(|listeners| listeners.kinds()).map(i32::from).collect(),
                };
                self.send(Message::Add(add), listeners);
            }
            (Action::Run(job), Some(namespace)) => {
                let uid = uid.to_owned();
                let serial = tracked.serial;
                let site = Site { uid: uid.clone(), sandbox, namespace, listeners, markers: self.markers.clone() };
                let running = site.run(job, self.namespaces.clone(), self.directory.clone());
                self.jobs.spawn(async move { Finished::Pod { uid, serial, result: Box::new(running.await) } });
            }
            (action, None) => tracing::error!(uid, ?action, "a pod without a namespace was given work"),
        }
    }

    fn step_probes(&mut self) {
        // A pod that leaves still redirects its inbound connections for a moment, and the proxy would refuse its probes.
        let served = self.sandboxes.values().filter(|tracked| tracked.pod.live_instance().is_some());
        let enrolled = served.filter_map(|tracked| tracked.pod.enrolled());
        self.probes.set_pods(self.listed.values().chain(enrolled).map(Arc::as_ref));
        let Some(targets) = self.probes.poll(self.now()) else { return };
        let namespaces = self.namespaces.clone();
        let user = self.kubelet_user;
        self.jobs.spawn(async move {
            let table = Arc::clone(&targets);
            let writing = namespaces.run(move |procfs| {
                enter_host(procfs)?;
                Ok(isthmus_capture::probes::apply(&table, user)?)
            });
            let result = writing.await.map_err(|error| format!("cannot write the node's rules for probes: {error}"));
            Finished::Probes { targets, result }
        });
    }

    pub(super) fn record(&mut self, finished: Finished) {
        match finished {
            Finished::Pod { uid, serial, result } => self.record_job(&uid, serial, *result),
            Finished::Probes { targets, result } => {
                let is_new = self.probes.handle_done(targets, result.clone(), self.now());
                let Err(cause) = result else { return };
                if is_new {
                    tracing::error!(cause, "probes cannot pass the node proxy by");
                }
                for pod in self.listed.values().filter(|pod| self.probes.failure_for(pod).is_some()) {
                    self.announcer.announce(pod, Event::Failed { cause: cause.clone(), is_new: false });
                }
            }
        }
    }

    fn record_job(&mut self, uid: &str, serial: u64, result: Result<Output, String>) {
        let now = self.now();
        let change = match &result {
            Ok(Output::Borrowed(_)) => {
                self.announcer.metrics.handovers.inc();
                Some("took the listeners of a pod over from another generation")
            }
            Ok(Output::Done(Done::Cleared)) => Some("removed the rules of a pod that has left the mesh"),
            _ => None,
        };
        let Some(tracked) = self.sandboxes.get_mut(uid).filter(|tracked| tracked.serial == serial) else { return };
        let result = result.map(|output| match output {
            Output::Done(done) => done,
            Output::Bound(listeners) | Output::Borrowed(listeners) => {
                let ports = tracked.listeners.get_or_insert(Arc::new(listeners)).ports();
                Done::Listening { id: rand::random(), ports }
            }
        });
        let event = tracked.pod.handle_done(result, now);
        let Some(pod) = self.known_as(uid) else { return };
        if let Some(change) = change {
            tracing::info!(namespace = pod.namespace, pod = pod.name, "{change}");
        }
        if let Some(event) = event {
            self.announcer.announce(pod, event);
        }
    }

    /// Returns a pod as the feed has it, or as it was before its deletion.
    pub(super) fn known_as(&self, uid: &str) -> Option<&NodePod> {
        self.listed.get(uid).or_else(|| self.sandboxes.get(uid)?.pod.enrolled()).map(Arc::as_ref)
    }
}
