//! The listeners for single ports of services and pods: on loopback addresses for the sidecar of a host, and on the ports
//! that control assigns for the cluster proxy. They follow the snapshot. The listener of a pod that is down is closed, so
//! that the kernel refuses its clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    rc::Rc,
};

use isthmus_http::Transport;
use isthmus_mesh::{
    mcs::PortProtocol,
    name::{HostScope, ServiceName},
};
use isthmus_runtime::{drain::Drain, listen};
use tokio::task::JoinHandle;

use super::{
    accept,
    application_users::{self, ApplicationUsers},
    serve_client,
};
use crate::{
    outbound::{pod, udp},
    security::refusal_reason::RefusalReason,
    snapshot::{Frontend, Frontends, ListenAddress},
    worker::Worker,
};

/// A file of the state directory, in which a local mesh names the services whose ports must stay free on the machine.
const UNBOUND_SERVICES_FILE: &str = "unbound-services";

/// Opens and closes listeners as services and pods come and go, until the drain starts.
pub(super) async fn follow(worker: &Rc<Worker>, users: Rc<ApplicationUsers>, drain: &Drain) {
    let mut listeners = Listeners::new(worker, users);
    let mut changes = worker.shared.changes();
    let mut findings = worker.shared.pod_health.findings.subscribe();
    let mut followed = Frontends::default();
    loop {
        let snapshot = worker.shared.snapshot.load_full();
        // A listener whose service changes stays open, because it looks its frontend up for each client.
        for (address, frontend) in snapshot.frontends.changes_since(&followed, |_, _| true) {
            listeners.set(*address, frontend.is_some());
        }
        listeners.close_down_pods(&snapshot.frontends);
        listeners.skip_unbound(&snapshot.frontends);
        listeners.open_missing();
        followed = snapshot.frontends.clone();
        worker.shared.listening.send_modify(|generation| *generation = snapshot.generation.max(*generation));
        drop(snapshot);
        let changed = async {
            tokio::select! {
                changed = changes.changed() => changed,
                changed = findings.changed() => changed,
            }
        };
        if !matches!(drain.unless_draining(changed).await, Some(Ok(()))) {
            return;
        }
    }
}

struct Listeners {
    worker: Rc<Worker>,
    users: Rc<ApplicationUsers>,
    flow_limits: udp::Limits,
    open: BTreeMap<ListenAddress, Vec<JoinHandle<()>>>,
    /// The addresses that are to be opened. Those that could not be are tried again at the next change.
    missing: BTreeSet<ListenAddress>,
    /// Those of `missing` whose error is in the log.
    reported: BTreeSet<ListenAddress>,
    /// The addresses that are closed because their pods are down.
    down: BTreeSet<ListenAddress>,
}

impl Listeners {
    fn new(worker: &Rc<Worker>, users: Rc<ApplicationUsers>) -> Self {
        Self {
            worker: Rc::clone(worker),
            users,
            flow_limits: udp::Limits::default(),
            open: BTreeMap::new(),
            missing: BTreeSet::new(),
            reported: BTreeSet::new(),
            down: BTreeSet::new(),
        }
    }

    fn set(&mut self, address: ListenAddress, is_wanted: bool) {
        if is_wanted {
            self.missing.insert(address);
            return;
        }
        self.missing.remove(&address);
        self.reported.remove(&address);
        self.down.remove(&address);
        self.open.remove(&address).into_iter().flatten().for_each(|task| task.abort());
    }

    /// Closes the listeners of pods that are down. The listeners of pods that are back become missing.
    fn close_down_pods(&mut self, frontends: &Frontends) {
        self.missing.append(&mut self.down);
        let health = &self.worker.shared.pod_health;
        if health.findings.borrow().values().all(|findings| findings.down.is_empty()) {
            return;
        }
        let is_down = |address: &ListenAddress| match frontends.get(address).map(|frontend| &**frontend) {
            Some(Frontend { service, port, pod: Some(pod) }) if address.1 == PortProtocol::Tcp => {
                health.is_down(service, pod, *port)
            }
            _ => false,
        };
        let down: BTreeSet<_> = self.open.keys().chain(&self.missing).copied().filter(is_down).collect();
        for address in &down {
            self.set(*address, false);
        }
        self.down = down;
    }

    /// Opens no listener for the services in [`UNBOUND_SERVICES_FILE`]. The explicit proxy still leads to them.
    fn skip_unbound(&mut self, frontends: &Frontends) {
        let config = &self.worker.shared.config;
        if self.missing.is_empty() || config.is_in_pod() {
            return;
        }
        let Ok(text) = std::fs::read_to_string(config.common.state_dir.join(UNBOUND_SERVICES_FILE)) else { return };
        let unbound: BTreeSet<ServiceName> = text.lines().filter_map(|line| line.parse().ok()).collect();
        self.missing.retain(|address| frontends.get(address).is_none_or(|one| !unbound.contains(&one.service)));
    }

    fn open_missing(&mut self) {
        for address in std::mem::take(&mut self.missing) {
            match self.listen(address) {
                Ok(tasks) => drop(self.open.insert(address, tasks)),
                Err(error) => {
                    if self.reported.insert(address) {
                        tracing::warn!(%error, "cannot listen on the address of a service");
                    }
                    self.missing.insert(address);
                }
            }
        }
    }

    fn listen(&self, key: ListenAddress) -> io::Result<Vec<JoinHandle<()>>> {
        if self.worker.shared.config.service_listeners == Some(false) {
            return Ok(vec![]);
        }
        let (address, protocol) = key;
        // A dual-stack Service leads to both addresses of a pod.
        let is_in_pod = self.worker.shared.config.is_in_pod();
        if protocol == PortProtocol::Udp {
            let sockets = if is_in_pod {
                listen::udp_all_interfaces(address.port())?
            } else {
                vec![listen::udp_shared(address)?]
            };
            let serve = |socket| udp::serve(Rc::clone(&self.worker), socket, key, self.flow_limits.clone());
            return Ok(sockets.into_iter().map(serve).map(isthmus_http::task::spawn).collect());
        }
        let listeners = if is_in_pod {
            listen::tcp_all_interfaces(address.port(), false)?
        } else {
            vec![listen::tcp_shared(address)?]
        };
        let accept_all = |listener| {
            let users = Rc::clone(&self.users);
            accept(&self.worker, self.users.guard(listener), move |worker, client| {
                let is_allowed = users.allow(&client);
                async move {
                    if is_allowed {
                        serve(worker, key, client).await
                    } else {
                        application_users::refuse(&worker, &client)
                    }
                }
            })
        };
        Ok(listeners.into_iter().map(accept_all).collect())
    }
}

/// Serves a connection to the address of a service or pod.
pub(super) async fn serve(worker: Rc<Worker>, address: ListenAddress, client: impl Transport + 'static) {
    // A pod whose own proxy does not know the import, or does not capture the call, would gain this proxy's identity.
    if worker.shared.config.cluster_proxy
        && let Some(peer) = client.tcp().and_then(|stream| stream.peer_addr().ok())
        && worker.shared.snapshot.load().workload_at(peer.ip()).is_some()
    {
        let reason = "it is in the mesh, so its own proxy must call the import; check its Sidecar object, the import's \
                      exportTo, and what the pod excludes from capture";
        worker.shared.refusals.record(peer.ip(), reason);
        RefusalReason::MeshedClient.count(&worker, "outbound");
        return client.reset();
    }
    let frontend = worker.shared.snapshot.load().frontends.get(&address).cloned();
    let state = match frontend.as_deref() {
        Some(Frontend { service, port, pod: Some(name) }) => {
            return Box::pin(pod::proxy(&worker, service, name, *port, client)).await;
        }
        Some(Frontend { service, port, pod: None }) => {
            worker.shared.snapshot.load().callable(service, *port).zip(Some(*port))
        }
        None => None,
    };
    match state {
        Some((state, port)) => serve_client(worker, state, HostScope::ClusterSet, port, client).await,
        None => {
            RefusalReason::UnknownAddress.count(&worker, "outbound");
            // A clean close would look like an answer of the service.
            client.reset();
        }
    }
}
