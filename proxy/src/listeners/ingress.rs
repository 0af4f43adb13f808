//! The listeners of an ingress, which follow its Gateways. It has none of a sidecar's.

use std::{collections::BTreeMap, io, net::SocketAddr, rc::Rc, time::Duration};

use isthmus_mesh::{ports, request::ingress::Address};
use isthmus_runtime::{drain::Drain, listen, open_files, slots::Slots};
use socket2::{SockRef, TcpKeepalive};
use tokio::{net::TcpListener, task::JoinHandle};

use super::accept;
use crate::{config::Settings, ingress, worker::Worker};

/// The most connections of clients on a worker.
const MAX_CONNECTIONS: usize = 10_000;
/// Time until a port that could not be opened is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Clients on the internet often vanish without closing their connections.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(300));

/// Opens and closes listeners until the drain starts. A listener's connections outlast it.
pub(super) async fn follow(worker: &Rc<Worker>, drain: &Drain) {
    let (config, servers) = (&worker.shared.config, &worker.shared.servers);
    let (mut changes, slots) = (servers.changes(), Slots::new(connection_limit(config.workers)));
    let mut open = BTreeMap::<Address, Vec<JoinHandle<()>>>::new();
    loop {
        let desired: Vec<_> = servers.table.load().ports.keys().copied().collect();
        let closed = open.extract_if(.., |address, _| desired.binary_search(address).is_err());
        closed.flat_map(|(_, tasks)| tasks).for_each(|task| task.abort());
        for address in desired {
            let is_new = !open.contains_key(&address);
            let tasks = open.entry(address).or_default();
            match tasks.is_empty().then(|| bind(config, address)) {
                Some(Ok(all)) => tasks.extend(all.into_iter().map(|one| serve(worker, &slots, address, one))),
                Some(Err(error)) if is_new => tracing::error!(%error, "a port of a Gateway is not served"),
                _ => {}
            }
        }
        *servers.unbound.lock() =
            open.iter().filter(|(_, tasks)| tasks.is_empty()).map(|(address, _)| *address).collect();
        if drain.unless_draining(tokio::time::timeout(RETRY_INTERVAL, changes.changed())).await.is_none() {
            return;
        }
    }
}

/// Leaves half of the open files for connections to services.
fn connection_limit(workers: usize) -> usize {
    MAX_CONNECTIONS.min(open_files::limit() / 2 / workers.max(1))
}

fn bind(config: &Settings, (address, port): Address) -> io::Result<Vec<TcpListener>> {
    if ports::SIDECAR.contains(&port) {
        return Err(io::Error::other(format!("port {port} is reserved for the proxy itself")));
    }
    match address {
        None if config.ingress.as_ref().is_some_and(|own| own.all_interfaces) => {
            listen::tcp_all_interfaces(port, false)
        }
        _ => Ok(vec![listen::tcp_shared(SocketAddr::new(address.unwrap_or(config.common.address), port))?]),
    }
}

fn serve(worker: &Rc<Worker>, slots: &Slots, address: Address, listener: TcpListener) -> JoinHandle<()> {
    // Connections inherit it.
    let _ = SockRef::from(&listener).set_tcp_keepalive(&KEEPALIVE);
    let slots = slots.clone();
    accept(worker, listener, move |worker, client| {
        let source = client.peer_addr().map_or(worker.shared.config.common.address, |peer| peer.ip());
        ingress::serve(worker, address, slots.acquire(source), client)
    })
}
