//! Fetches the pods of a headless import when the application first needs them. Control sends them on request only, so a
//! sidecar does not grow with the StatefulSets that it never calls.

use std::{sync::Arc, time::Duration};

use isthmus_core::{model::Pods, name::ServiceName};

use crate::worker::Shared;

/// How long a client waits for the pods. Resolvers give up on a query after 2.5 s or more.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks control for the pods of a service if they are missing. The future ends when their addresses can be used, or when
/// control has not answered in time. `None`: there is nothing to wait for.
pub(crate) fn fetch_pods(
    shared: &Arc<Shared>,
    service: &ServiceName,
) -> Option<impl Future<Output = ()> + Send + use<>> {
    if !shared.snapshot.load().is_headless(service) || has_pods(shared, service) {
        return None;
    }
    let reporter = shared.reporter.get()?;
    reporter.subscribe_to(Pods::key(service));
    if shared.snapshot.load().lacks_pods(service) && !*reporter.connected().borrow() {
        return None;
    }
    let shared = Arc::clone(shared);
    let service = service.clone();
    Some(async move {
        let _ = tokio::time::timeout(FETCH_TIMEOUT, until_usable(&shared, &service)).await;
    })
}

fn has_pods(shared: &Shared, service: &ServiceName) -> bool {
    let snapshot = shared.snapshot.load();
    // On a host, a client that got an address before the sidecar listens there would be refused.
    let is_listening = !snapshot.listens_for_pods() || *shared.listening.borrow() >= snapshot.generation;
    !snapshot.lacks_pods(service) && (is_listening || shared.drain.is_draining())
}

async fn until_usable(shared: &Shared, service: &ServiceName) {
    let mut snapshots = shared.changes();
    let mut listening = shared.listening.subscribe();
    while !has_pods(shared, service) {
        // Both senders live as long as `shared`.
        tokio::select! {
            _ = snapshots.changed() => {}
            _ = listening.changed() => {}
        }
    }
}
