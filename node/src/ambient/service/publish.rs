//! Shows the state of the service to the admin port, the other generations, the kubelet and Prometheus.

use isthmus_runtime::readiness::Condition;
use isthmus_wire::handover::{Holding, holding::Phase};

use super::{Proxy, Service};
use crate::{
    ambient::{
        generations::Role,
        status::{HeldPod, Status},
    },
    pods::{Row, State},
};

impl Service {
    pub(super) fn publish(&mut self) {
        let role = self.update_role();
        let mut status = Status {
            description: self.generations.own.clone(),
            has_proxy: role.has_proxy,
            is_leader: role.is_leader,
            rows: self.relevant().iter().filter_map(|uid| self.row(uid, role)).collect(),
            held: vec![],
        };
        for (uid, tracked) in self.sandboxes.iter().filter(|(_, tracked)| tracked.pod.instances().next().is_some()) {
            let phase = match tracked.pod.live_instance() {
                None => Phase::Retired,
                Some(_) if tracked.pod.is_served() => Phase::Serving,
                Some(_) => Phase::Listening,
            };
            let holding = Holding { pod_uid: uid.clone(), sandbox: tracked.pod.sandbox(), phase: phase.into() };
            status.description.holdings.insert(uid.clone(), holding);
            // A restarted agent may know a deleted pod only by its UID.
            let pod = self.known_as(uid);
            status.held.push(HeldPod {
                namespace: pod.map(|pod| pod.namespace.clone()).unwrap_or_default(),
                name: pod.map_or(uid, |pod| &pod.name).clone(),
                is_retired: phase == Phase::Retired,
            });
        }
        self.update_readiness(role);
        let metrics = &self.announcer.metrics;
        metrics.count_pods(&status.rows_with(&self.sidecars.lock()));
        metrics.generations.set(i64::try_from(self.generations.peers.len() + 1).unwrap_or(i64::MAX));
        self.status.send_replace(status);
    }

    fn row(&self, uid: &str, role: Role) -> Option<Row> {
        let pod = self.known_as(uid)?;
        let mut row = Row::new(pod, State::Waiting, None);
        if let Some(tracked) = self.sandboxes.get(uid) {
            row.state = tracked.pod.state(&self.context(uid, tracked.pod.sandbox(), role));
            row.error = tracked.pod.error().map(str::to_owned);
            row.older_connections = tracked.pod.older_connections();
        }
        if let Some(cause) = self.probes.failure_for(pod) {
            row.state = State::Failed;
            row.error.get_or_insert_with(|| cause.to_owned());
        }
        Some(row)
    }

    /// The DaemonSet ends the previous generation once this one is ready. So a release that cannot serve stops the rollout.
    fn update_readiness(&self, role: Role) {
        let set =
            |condition: &Condition, is_met: bool| if is_met { condition.set_ready() } else { condition.set_unready() };
        let is_configured = !matches!(self.proxy, Proxy::Unconfigured);
        let is_ambient = |uid: &str| self.listed.get(uid).is_some_and(|pod| pod.ambient().is_some());
        let is_waiting = is_configured && self.generations.inheritance().any(is_ambient);
        set(&self.proxy_is_connected, role.has_proxy || !is_configured);
        set(&self.handover_is_done, self.has_peers && !is_waiting);
    }
}
