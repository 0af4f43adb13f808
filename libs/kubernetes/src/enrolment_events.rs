//! Writes the Event `NotEnrolled` on each pod that stays outside the mesh although a label asks for ambient mode.

use std::{sync::Arc, time::Duration};

use isthmus_runtime::drain::Drain;
use tokio::sync::{mpsc, watch};

use crate::{
    events::{Event, Regarding},
    leader::LeaderStatus,
    reconcile::wait_for_change,
    topology::{Topology, Workload, Workloads},
};

/// Reports each refusal once while this replica is the leader, until the drain. A new leader reports all of them.
pub async fn run(
    mut topology: watch::Receiver<Option<Arc<Topology>>>,
    mut leader: watch::Receiver<LeaderStatus>,
    queue: mpsc::Sender<Event>,
    drain: Drain,
) {
    let mut reported = Arc::<Workloads>::default();
    loop {
        let is_leader = leader.borrow_and_update().is_leader();
        let current = topology.borrow_and_update().clone();
        if let Some(current) = current.filter(|_| is_leader) {
            for event in new_refusals(&current.workloads, &reported) {
                let Regarding { namespace, name, .. } = &event.regarding;
                tracing::warn!(namespace, pod = name, reason = event.note, "a pod is not enrolled in ambient mode");
                // A full queue drops the Event, and the log has it too.
                let _ = queue.try_send(event);
            }
            reported = Arc::clone(&current.workloads);
        }
        if !wait_for_change(Duration::MAX, &mut topology, &mut leader, &drain).await {
            return;
        }
    }
}

/// Returns an Event for each pod whose refusal is new or has another reason.
fn new_refusals(current: &Workloads, reported: &Workloads) -> Vec<Event> {
    let changed = current.changes_since(reported).filter_map(|(name, pod)| {
        let event = to_event(pod?)?;
        let earlier = reported.get(&name.namespace, &name.name).and_then(|pod| to_event(pod));
        (earlier.as_ref() != Some(&event)).then_some(event)
    });
    changed.collect()
}

fn to_event(pod: &Workload) -> Option<Event> {
    let reason = pod.ambient_refusal.as_ref()?;
    let node_pod = pod.node_pod.as_ref()?;
    let regarding = Regarding {
        api_version: "v1".into(),
        kind: "Pod".into(),
        namespace: node_pod.namespace.clone(),
        name: node_pod.name.clone(),
        uid: node_pod.uid.clone(),
    };
    Some(Event {
        regarding,
        reason: "NotEnrolled",
        action: "Enrol",
        note: format!("it runs outside the mesh: {reason}"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        Kind,
        topology::placement::tests::{Cluster, pod},
    };

    #[test]
    fn a_refusal_is_reported_once_although_its_pod_changes() {
        let mut cluster = Cluster::new();
        cluster.label("shop", "ambient");
        let mut sandboxed = pod("shop", "cart");
        sandboxed["spec"]["runtimeClassName"] = "kata".into();
        cluster.apply(Kind::Pod, sandboxed.clone());
        let reported = Arc::clone(&cluster.topology.workloads);
        let events = new_refusals(&reported, &Workloads::default());
        assert_eq!([events[0].reason, &events[0].regarding.uid], ["NotEnrolled", "cart"]);
        assert!(events[0].note.contains("\"kata\""), "{events:?}");
        sandboxed["status"] = json!({"podIP": "10.0.0.1"});
        cluster.apply(Kind::Pod, sandboxed);
        assert_eq!(new_refusals(&cluster.topology.workloads, &reported), []);
    }
}
