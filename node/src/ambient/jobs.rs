//! Runs the jobs that the state machine of a pod orders.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    net::{IpAddr, UdpSocket},
    sync::Arc,
};

use isthmus_capture::{
    Options, Settings,
    ambient::{self, Rules},
};
use isthmus_mesh::{family, model::NodePod, ports};

use super::{
    connections::Connections,
    handover::Directory,
    listeners::Listeners,
    marker::{Marker, Markers, Plan, Stage},
    pod::{Done, Job, Location},
};
use crate::{
    nameservers,
    namespace::{CaptureError, Namespaces, enter_host, enter_pod},
    procfs::Procfs,
};

/// Any port serves to ask for a route.
const DISCARD_PORT: u16 = 9;

/// A sandbox, and all that a job needs to work on it.
pub(crate) struct Site {
    pub(crate) uid: String,
    pub(crate) sandbox: u64,
    pub(crate) namespace: Arc<File>,
    pub(crate) listeners: Option<Arc<Listeners>>,
    pub(crate) markers: Markers,
}

/// The result of a job.
pub(crate) enum Output {
    Done(Done),
    Bound(Listeners),
    Borrowed(Listeners),
}

impl Site {
    pub(crate) async fn run(self, job: Job, namespaces: Namespaces, generations: Directory) -> Result<Output, String> {
        let result = match job {
            Job::Borrow(lender) => {
                let borrowed = generations.borrow(&lender, &self.uid, self.sandbox).await;
                let failed = |error| format!("cannot take the pod's listeners over from {lender}: {error}");
                return borrowed.map(Output::Borrowed).map_err(failed);
            }
            Job::Recall => self.markers.read(&self.uid).map(Done::Recalled).map(Output::Done),
            Job::Locate(pod) => namespaces.run(move |procfs| self.locate(&pod, procfs)).await.map(Output::Done),
            Job::Listen { inbound_port, preferred } => {
                let bind = move |procfs: &Procfs| {
                    enter_pod(procfs, &self.namespace).and_then(|()| Listeners::bind_at(inbound_port, preferred))
                };
                namespaces.run(bind).await.map(Output::Bound)
            }
            Job::Write(plan) => namespaces.run(move |procfs| self.write(plan, procfs)).await.map(Output::Done),
            Job::Clear => namespaces.run(move |procfs| self.clear(procfs)).await.map(Output::Done),
        };
        result.map_err(|error| error.to_string())
    }

    fn locate(&self, pod: &NodePod, procfs: &Procfs) -> Result<Done, CaptureError> {
        let addresses = pod.ambient().map(|ambient| ambient.addresses.as_slice()).unwrap_or_default();
        let address = *addresses.first().ok_or(CaptureError::NoAddress)?;
        let nameservers = nameservers::of_pod(&pod.gate, procfs).map_err(CaptureError::Nameservers)?;
        enter_pod(procfs, &self.namespace)?;
        // The kernel sends from an address to itself only if the address is its own.
        if !source_for(address).is_ok_and(|source| source == address) {
            return Err(CaptureError::ForeignAddress(address));
        }
        Ok(Done::Located(Location { address, nameservers }))
    }

    fn write(&self, plan: Plan, procfs: &Procfs) -> Result<Done, CaptureError> {
        let rules = rules_for(&plan, procfs)?;
        enter_pod(procfs, &self.namespace)?;
        let previous = self.markers.read(&self.uid)?;
        let older = older_connections(previous.as_ref().filter(|marker| marker.sandbox == self.sandbox), plan.stage);
        let marker = Marker::new(self.sandbox, &plan, older.map_err(CaptureError::Connections)?);
        if previous.as_ref() != Some(&marker) {
            self.markers.write(&self.uid, &marker)?;
        }
        let inbound_port = self.listeners.as_deref().map_or(ports::INBOUND, Listeners::inbound_port);
        let found = ambient::ensure_for_listener(&rules, inbound_port)?;
        let are_listening = self.listeners.as_ref().is_none_or(|listeners| listeners.are_listening());
        Ok(Done::Written { plan, found, older_connections: marker.older_connections.len(), are_listening })
    }

    fn clear(&self, procfs: &Procfs) -> Result<Done, CaptureError> {
        enter_pod(procfs, &self.namespace)?;
        ambient::remove()?;
        self.markers.remove(&self.uid)?;
        Ok(Done::Cleared)
    }
}

/// Returns the rules of a plan. It may leave the calling thread in the namespace of the node.
fn rules_for(plan: &Plan, procfs: &Procfs) -> Result<Rules, CaptureError> {
    let mut rules = Rules::default();
    // A pod must be able to leave even if its options are invalid.
    if let Some(pod) = plan.pod.as_ref().filter(|_| plan.stage.outbound || plan.stage.inbound) {
        let nameservers = nameservers::of_pod(&pod.gate, procfs).map_err(CaptureError::Nameservers)?;
        rules.settings = Settings::without_sidecar(&Options::parse(&pod.gate.options)?, nameservers);
        rules.outbound = plan.stage.outbound.then_some(plan.ports);
        rules.inbound = plan.stage.inbound;
        if let Some(ambient) = pod.ambient().filter(|ambient| !ambient.probe_ports.is_empty()) {
            enter_host(procfs)?;
            // The kubelet cannot probe an address to which the node has no route.
            rules.node_addresses = ambient.addresses.iter().filter_map(|address| source_for(*address).ok()).collect();
            rules.probe_ports.clone_from(&ambient.probe_ports);
        }
    }
    rules.settings.opens_gate = plan.stage.gate;
    Ok(rules)
}

/// Returns the address from which the namespace of the calling thread reaches a destination. It sends nothing.
fn source_for(destination: IpAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((family::unspecified(destination), 0))?;
    socket.connect((destination, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the connections that are still open and began before their direction was redirected.
fn older_connections(previous: Option<&Marker>, stage: Stage) -> io::Result<BTreeSet<u64>> {
    let before = previous.map(|marker| marker.stage).unwrap_or_default();
    let mut older = previous.map(|marker| marker.older_connections.clone()).unwrap_or_default();
    let begins_outbound = stage.outbound && !before.outbound;
    let begins_inbound = stage.inbound && !before.inbound;
    // Reading the tables takes the kernel milliseconds.
    if !stage.outbound || (older.is_empty() && !begins_outbound && !begins_inbound) {
        return Ok(BTreeSet::new());
    }
    let open = Connections::read()?;
    older.retain(|inode| open.inbound.contains(inode) || open.outbound.contains(inode));
    if begins_outbound {
        older.extend(open.outbound);
    }
    if begins_inbound {
        older.extend(open.inbound);
    }
    Ok(older)
}
