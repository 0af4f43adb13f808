//! Keeps the agent's list of instances and the proxy's the same.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_wire::node::{Instance, agent_message::Message, held::Phase};

use super::{Proxy, Service};
use crate::ambient::{
    input::{HeldInstance, ProxyEvent},
    listeners::Listeners,
    pod::{Held, Origin, Pod},
};

impl Service {
    pub(super) async fn handle_proxy(&mut self, event: ProxyEvent) {
        let now = self.now();
        match event {
            ProxyEvent::Connected { held, outbox, adopted } => {
                tracing::info!(instances = held.len(), "the node proxy has connected");
                self.proxy = Proxy::Connected(outbox);
                self.adopt(held);
                // This opens the namespaces of the instances that a restarted agent has just learnt of.
                self.search().await;
                drop(adopted);
            }
            ProxyEvent::Serving(id) => {
                if let Some((_, pod)) = self.pod_of(id) {
                    pod.handle_serving(id, now);
                }
            }
            ProxyEvent::Idle(id) => {
                if let Some((_, pod)) = self.pod_of(id) {
                    pod.handle_idle(id);
                }
                self.supply.forget(id);
            }
            ProxyEvent::Failed(failed) => {
                let Some((uid, pod)) = self.pod_of(failed.id) else { return };
                let event = pod.handle_refusal(failed.id, &failed.cause);
                if let Some((pod, event)) = self.known_as(&uid).zip(event) {
                    self.announcer.announce(pod, event);
                }
            }
            ProxyEvent::Disconnected => {
                // A terminating proxy ends right after its last `idle`, and that pod's table must still be deleted.
                self.step();
                self.proxy = Proxy::Lost;
                if !self.generations.own.generation.is_terminating {
                    tracing::warn!("the node proxy has disconnected; new connections of ambient pods wait for it");
                }
            }
        }
    }

    fn pod_of(&mut self, id: u64) -> Option<(String, &mut Pod)> {
        let mut sandboxes = self.sandboxes.iter_mut();
        let (uid, tracked) = sandboxes.find(|(_, tracked)| tracked.pod.instances().any(|known| known == id))?;
        Some((uid.clone(), &mut tracked.pod))
    }

    fn adopt(&mut self, mut held: Vec<HeldInstance>) {
        // If a pod has instances in two sandboxes, the one with listeners is the later.
        held.sort_by_key(|instance| instance.phase == Phase::Retired);
        let mut by_pod = BTreeMap::<String, Vec<HeldInstance>>::new();
        for instance in held {
            let uid = instance.add.pod_uid.clone();
            if self.sandboxes.get(&uid).is_some_and(|tracked| tracked.pod.sandbox() != instance.add.sandbox) {
                self.remove_instance(instance.add.id);
                continue;
            }
            self.track(&uid, instance.add.sandbox, Origin::Unknown);
            by_pod.entry(uid).or_default().push(instance);
        }
        for uid in Vec::from_iter(self.sandboxes.keys().cloned()) {
            self.sync_pod(&uid, by_pod.remove(&uid).unwrap_or_default());
        }
    }

    fn sync_pod(&mut self, uid: &str, instances: Vec<HeldInstance>) {
        let now = self.now();
        let Some(tracked) = self.sandboxes.get_mut(uid) else { return };
        let summary = |it: &HeldInstance| Held {
            id: it.add.id,
            phase: it.phase,
            ports: it.listeners.as_ref().map(Listeners::ports),
        };
        tracked.pod.instances().for_each(|id| self.supply.forget(id));
        let actions = tracked.pod.handle_sync(&Vec::from_iter(instances.iter().map(summary)), now);
        for instance in instances {
            if let Some(namespace) = &tracked.namespace {
                self.supply.allow(instance.add.id, namespace);
            }
            if let Some(listeners) = instance.listeners.filter(|_| tracked.pod.live_instance() == Some(instance.add.id))
            {
                tracked.listeners = Some(Arc::new(listeners));
            }
        }
        actions.into_iter().for_each(|action| self.act(uid, action));
    }

    /// Ends the connections that keep this generation alive.
    pub(super) fn retire(&mut self) -> Result<(), String> {
        if !self.generations.own.generation.is_terminating {
            return Err("this generation is not terminating; replace its pod first".into());
        }
        let served = self.sandboxes.values().filter(|tracked| tracked.pod.live_instance().is_some()).count();
        if served > 0 {
            return Err(format!("this generation still serves {served} pods; wait until a successor has taken them"));
        }
        let ids: Vec<_> = self.sandboxes.values().flat_map(|tracked| tracked.pod.instances()).collect();
        tracing::info!(instances = ids.len(), "ending the connections of this generation, as requested");
        for id in ids {
            self.remove_instance(id);
            if let Some((_, pod)) = self.pod_of(id) {
                pod.handle_idle(id);
            }
        }
        Ok(())
    }

    pub(super) fn remove_instance(&self, id: u64) {
        self.supply.forget(id);
        self.send(Message::Remove(Instance { id }), None);
    }

    /// Sends a message if the proxy is connected. Its next connection makes up for one that is lost.
    pub(super) fn send(&self, message: Message, listeners: Option<Arc<Listeners>>) {
        if let Proxy::Connected(outbox) = &self.proxy {
            let _ = outbox.send((message, listeners));
        }
    }
}
