//! The health check of an application outside Kubernetes. For an application with a host name, it also decides which
//! address gets the calls.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use isthmus_tcp::probe;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{inbound::probes, upstream::application_socket, worker::Shared};

const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two checks of a closed port, so that a server gets calls soon after its start.
const CLOSED_INTERVAL: Duration = Duration::from_millis(100);
/// The system's resolver tells no TTL. This is the TTL with which managed databases announce a failover.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Further addresses of a name are ignored.
const MAX_ADDRESSES: usize = 16;

/// Checks one port of the application.
pub(super) struct HealthCheck {
    shared: Arc<Shared>,
    port: u16,
    addresses: watch::Receiver<Vec<IpAddr>>,
}

impl HealthCheck {
    /// Returns when the first lookup of the application's name has ended.
    pub(super) async fn start(shared: Arc<Shared>, port: u16) -> Self {
        let (sender, mut addresses) = watch::channel(vec![]);
        match shared.config.application_host.clone() {
            // A slow nameserver must not hold up the checks.
            Some(host) => drop(tokio::spawn(follow_name(Arc::clone(&shared), host, sender))),
            None => drop(sender.send_replace(vec![shared.config.application])),
        }
        let _ = addresses.changed().await;
        Self { port: shared.config.application_port.unwrap_or(port), shared, addresses }
    }

    /// Checks once. Calls stay with their address for as long as it passes and the name has it.
    pub(super) async fn passes(&self) -> bool {
        let addresses = self.addresses.borrow().clone();
        let current = self.shared.application_address.load().as_deref().copied();
        let current = current.filter(|current| addresses.contains(current));
        if let Some(current) = current
            && self.passes_at(current).await
        {
            return true;
        }
        let others = addresses.iter().copied().filter(|address| Some(*address) != current).collect();
        let healthy = self.first_healthy(others).await;
        // Callers try an unhealthy server if the service has no other.
        let chosen = healthy.or(current).or(addresses.first().copied());
        self.shared.application_address.store(chosen.map(Arc::new));
        healthy.is_some()
    }

    /// Returns the time until the next check.
    pub(super) fn interval(&self, has_passed: bool) -> Duration {
        // A server that fails a request may be overloaded, so it gets no more requests than a healthy one.
        let default = if has_passed || self.shared.config.probe_path.is_some() { INTERVAL } else { CLOSED_INTERVAL };
        self.shared.config.probe_interval.unwrap_or(default)
    }

    async fn first_healthy(&self, addresses: Vec<IpAddr>) -> Option<IpAddr> {
        let check = |address| async move { self.passes_at(address).await.then_some(address) };
        let mut checks: FuturesUnordered<_> = addresses.into_iter().map(check).collect();
        loop {
            if let Some(address) = checks.next().await? {
                return Some(address);
            }
        }
    }

    async fn passes_at(&self, address: IpAddr) -> bool {
        let config = &self.shared.config;
        let server = SocketAddr::new(address, self.port);
        if let Some(path) = &config.probe_path {
            return probes::answers(server, self.shared.config.application_host.as_deref(), path).await;
        }
        match &config.application_socket {
            Some(socket) => {
                matches!(timeout(probe::TIMEOUT, application_socket::is_open(socket, self.port)).await, Ok(Ok(true)))
            }
            None => probe::is_open(server).await,
        }
    }
}

/// Looks a name up for as long as it is checked. The last addresses stay while lookups fail.
async fn follow_name(shared: Arc<Shared>, host: String, addresses: watch::Sender<Vec<IpAddr>>) {
    let mut has_failed = false;
    while !addresses.is_closed() {
        let lookup = shared.network().resolve(&host, 0).await;
        addresses.send_modify(|addresses| match &lookup {
            Ok(found) => *addresses = found.iter().map(SocketAddr::ip).take(MAX_ADDRESSES).collect(),
            Err(_) if has_failed => {}
            Err(error) => tracing::warn!(host, %error, "cannot look up the server; its last addresses stay in use"),
        });
        has_failed = lookup.is_err();
        sleep(LOOKUP_INTERVAL).await;
    }
}
