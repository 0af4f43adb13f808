//! Watches the NetworkPolicies. They are no kind of the cache, because control must start without the permission to list
//! them, which the charts of earlier releases do not give.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture};
use isthmus_runtime::drain::Drain;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::{
    Api, Client, ResourceExt,
    runtime::{
        WatchStreamExt, reflector,
        watcher::{Event, watcher},
    },
};
use tokio::{sync::watch, time::MissedTickBehavior};

use super::{cluster::ClusterPolicies, rule::Policy};
use crate::{
    namespaces::Namespaces,
    topology::Topology,
    watch::{WatchBackoff, watch_config},
};

/// Pods change all the time, so the policies are put together with them at this interval.
const INTERVAL: Duration = Duration::from_secs(5);

/// Sends each change of the policies until the drain, or `None` if no policy is left. `system` is the mesh's namespace.
pub fn follow(
    client: Client,
    system: String,
    namespaces: Namespaces,
    topology: watch::Receiver<Option<Arc<Topology>>>,
    changes: watch::Sender<Option<Arc<ClusterPolicies>>>,
    drain: Drain,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (store, writer) = reflector::store();
        let watching = watcher(Api::<NetworkPolicy>::all(client), watch_config()).backoff(WatchBackoff::default());
        let trimmed = watching.modify(|policy| {
            policy.managed_fields_mut().clear();
            policy.annotations_mut().clear();
        });
        let mut events = trimmed.reflect(writer).boxed();
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut has_warned = false;
        loop {
            tokio::select! {
                () = drain.draining() => return,
                Some(event) = events.next() => match event {
                    Ok(Event::InitDone) => has_warned = false,
                    // After an error the last policies stay.
                    Err(error) if !has_warned => {
                        has_warned = true;
                        tracing::info!(%error, "NetworkPolicies cannot be watched; forecasts miss their changes");
                    }
                    _ => {}
                },
                _ = ticks.tick() => {
                    let Some(topology) = topology.borrow().clone() else { continue };
                    let Some(labels) = namespaces.labels(&system) else { continue };
                    let policies = store.state().iter().map(|one| Policy::new(NetworkPolicy::clone(one))).collect();
                    let current = ClusterPolicies::new(policies, topology.workloads.pods(), &system, labels);
                    if changes.borrow().as_deref() != current.as_ref() {
                        changes.send_replace(current.map(Arc::new));
                    }
                }
            }
        }
    })
}
