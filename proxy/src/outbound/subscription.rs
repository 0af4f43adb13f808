//! Fetches the pods of a headless import when the application first needs them. Control sends them on request only, so a
//! sidecar does not grow with the StatefulSets that it never calls.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use isthmus_mesh::{clusterset_ip, model::Pods, name::ServiceName};
use isthmus_runtime::dns::Fetch;

use crate::worker::Shared;

/// How long a client waits for the pods. Resolvers give up on a query after 2.5 s or more.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The most imports that are searched for an address, in the workload's namespace and outside it. It leaves half of a
/// sidecar's subscriptions to lookups of names.
const MAX_SEARCHED: usize = 1024;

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

/// Fetches the pods among which an unknown virtual address may be. The application has it from a peer, as in Redis Cluster,
/// or from before a restart of its proxy. `None`: there is nothing to wait for.
pub(crate) fn fetch_pod_at(shared: &Arc<Shared>, address: IpAddr) -> Option<Fetch> {
    let is_unknown = move |shared: &Shared| shared.snapshot.load().pod_with_address(address).is_none();
    if !clusterset_ip::is_of_pod(address) || !is_unknown(shared) {
        return None;
    }
    // The address is a hash, which does not tell the import. Peers usually share a namespace, which spares the others.
    let snapshot = shared.snapshot.load();
    let headless = snapshot.summaries().map(|(name, _)| name).filter(|name| snapshot.is_headless(name)).cloned();
    let (near, far): (Vec<_>, Vec<_>) = headless.partition(|name| name.namespace() == shared.config.namespace);
    let shared = Arc::clone(shared);
    Some(Box::pin(async move {
        for services in [near, far] {
            if is_unknown(&shared) {
                fetch_all(&shared, &services).await;
            }
        }
    }))
}

fn fetch_all(shared: &Arc<Shared>, services: &[ServiceName]) -> impl Future<Output = Vec<()>> + Send + use<> {
    join_all(services.iter().take(MAX_SEARCHED).filter_map(|service| fetch_pods(shared, service)))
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
