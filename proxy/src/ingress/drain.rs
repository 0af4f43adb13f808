//! The drain of an ingress or a cluster proxy. Nodes and load balancers learn only seconds later that a pod ends, so the
//! proxy reports that it is not ready, and goes on serving new connections for a minimal time.

use std::time::Duration;

use isthmus_runtime::{drain::Drain, readiness::Readiness};

use crate::{config::Settings, protocol::http_server::drain_announced, worker::Shared};

/// The minimal time in a pod, which is Istio's default. A process on a host has none.
const POD_DRAIN_DURATION: Duration = Duration::from_secs(5);

/// Makes the proxy unready from the start of its drain. A sidecar stays ready, because its application decides that.
pub(crate) fn fail_readiness_on_drain(config: &Settings, readiness: &Readiness, drain: &Drain) {
    if config.is_sidecar() {
        return;
    }
    let condition = readiness.require("not draining");
    condition.set_ready();
    let drain = drain.clone();
    tokio::spawn(async move {
        drain.draining().await;
        condition.set_unready();
    });
}

/// Returns how long a drain lasts at least, even without connections. The deadline of the drain cuts it short.
pub(crate) fn minimal_duration(shared: &Shared) -> Duration {
    let of_pod = shared.config.is_in_pod().then_some(POD_DRAIN_DURATION);
    let Some(own) = &shared.config.ingress else {
        return of_pod.filter(|_| shared.config.cluster_proxy).unwrap_or_default();
    };
    let of_mesh = shared.servers.table.load().settings.termination_drain_duration;
    own.termination_drain_duration.or(of_mesh).or(of_pod).unwrap_or_default()
}

/// Completes when the connection of a client is to take no more requests.
pub(super) async fn connection_ends(shared: &Shared) {
    let late = shared.drain.is_draining().then(|| minimal_duration(shared)).filter(|duration| !duration.is_zero());
    match late {
        // A connection that came during the drain would otherwise keep the process until the deadline, and be cut there.
        Some(duration) => tokio::time::sleep(duration).await,
        None => drain_announced(shared).await,
    }
}
