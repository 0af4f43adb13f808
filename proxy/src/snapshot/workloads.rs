//! Finds the pods with a sidecar by their address. A workload calls few of them, so they stay as control encoded them.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_mesh::{
    model::{Resource, Workload},
    persistent_map::PersistentMap,
};
use isthmus_runtime::feed::Body;

/// In the index, this port stands for all ports of a pod's own address.
const ALL_PORTS: u16 = 0;

/// The resources `workload/…` of the feed.
#[derive(Clone, Default)]
pub(super) struct Workloads {
    bodies: PersistentMap<Arc<str>, Body>,
    /// Has address, port and key, because a new pod may get an address before the old pod has left the feed.
    index: PersistentMap<(IpAddr, u16, Arc<str>), ()>,
}

impl Workloads {
    /// Replaces or removes a resource.
    pub(super) fn set(&mut self, key: Arc<str>, new: Option<(Resource, Body)>) {
        if let Some(old) = self.bodies.remove(&*key).as_ref().and_then(decode) {
            for (address, port) in destinations(&old) {
                self.index.remove(&(address, port, Arc::clone(&key)));
            }
        }
        if let Some((Resource::Workload(workload), body)) = new {
            self.index.extend(destinations(&workload).map(|(address, port)| ((address, port, Arc::clone(&key)), ())));
            self.bodies.insert(key, body);
        }
    }

    /// Returns the workload that has this address.
    pub(super) fn at(&self, address: IpAddr) -> Option<Box<Workload>> {
        self.find(address, ALL_PORTS)
    }

    /// Returns the workload whose sidecar accepts mutual TLS for this address and port, and the port of its application.
    pub(super) fn capturing(&self, to: SocketAddr) -> Option<(Box<Workload>, u16)> {
        let to = SocketAddr::new(to.ip().to_canonical(), to.port());
        let workload = self.at(to.ip()).or_else(|| self.find(to.ip(), to.port()))?;
        let port = workload.port_mappings.get(&to).copied().unwrap_or(to.port());
        workload.ports.contains(port).then_some((workload, port))
    }

    fn find(&self, address: IpAddr, port: u16) -> Option<Box<Workload>> {
        let ((found_address, found_port, key), ()) =
            self.index.range((address, port, Arc::<str>::default())..).next()?;
        if *found_address == address && *found_port == port { decode(self.bodies.get(&**key)?) } else { None }
    }

    pub(super) fn bodies(&self) -> impl Iterator<Item = &Body> {
        self.bodies.values()
    }
}

fn decode(body: &Body) -> Option<Box<Workload>> {
    if let Resource::Workload(workload) = body.resource()? { Some(workload) } else { None }
}

/// Returns the addresses and ports that lead to a workload.
fn destinations(workload: &Workload) -> impl Iterator<Item = (IpAddr, u16)> {
    let host_ports = workload.port_mappings.keys().map(|on_host| (on_host.ip(), on_host.port()));
    workload.addresses().map(|address| (address, ALL_PORTS)).chain(host_ports)
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::CapturedPorts;

    use super::*;
    use crate::snapshot::{
        Builder, Snapshot,
        tests::{common, upsert},
    };

    fn pod(name: &str, address: &str) -> isthmus_runtime::feed::Upsert {
        upsert(Resource::Workload(Box::new(Workload {
            id: name.parse().unwrap(),
            address: SocketAddr::new(address.parse().unwrap(), 15006),
            identity: "spiffe://local.mesh.test/ns/shop/sa/db".parse().unwrap(),
            ports: CapturedPorts::AllExcept([81].into()),
            mtls_at_ports: true,
            second_address: format!("fd00::{name}").parse().ok(),
            port_mappings: [("10.9.0.1:1080".parse().unwrap(), 80), ("10.9.0.1:1081".parse().unwrap(), 81)].into(),
        })))
    }

    fn found(snapshot: &Snapshot, to: &str) -> Option<String> {
        snapshot.workload_capturing(to.parse().unwrap()).map(|(workload, _)| workload.id.to_string())
    }

    #[test]
    fn a_pod_is_found_at_its_captured_ports_and_at_its_current_address() {
        let mut builder = Builder::new(common(), 1);
        let first = builder.apply(vec![pod("a", "10.0.0.2")], &[], true);
        assert_eq!(found(&first, "10.0.0.2:80").unwrap(), "a");
        for to in ["10.0.0.1:80", "10.0.0.3:80", "10.0.0.2:81", "10.0.0.2:15020"] {
            assert_eq!(found(&first, to), None, "{to}");
        }
        assert!(first.resources().contains_key("workload/shop/a"));
        let moved = builder.apply(vec![pod("b", "10.0.0.2"), pod("a", "10.0.0.3")], &[], true);
        assert_eq!(["10.0.0.2:80", "10.0.0.3:80"].map(|to| found(&moved, to).unwrap()), ["b", "a"]);
        assert_eq!(moved.generation, first.generation, "open connections need not look at their services again");
        assert_eq!(found(&builder.apply(vec![], &["workload/shop/b".into()], true), "10.0.0.2:80"), None);
    }

    #[test]
    fn a_pod_is_found_at_its_second_address_and_its_host_ports_until_it_leaves() {
        let mut builder = Builder::new(common(), 1);
        let all = ["[fd00::a]:80", "10.9.0.1:1080", "10.9.0.1:1081", "10.9.0.1:80"];
        let ports = |snapshot: Snapshot| all.map(|to| Some(snapshot.workload_capturing(to.parse().unwrap())?.1));
        assert_eq!(ports(builder.apply(vec![pod("a", "10.0.0.2")], &[], true)), [Some(80), Some(80), None, None]);
        assert_eq!(ports(builder.apply(vec![], &["workload/shop/a".into()], true)), [None; 4]);
    }
}
