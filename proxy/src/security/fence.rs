//! Decides whether a connection is for a single-active service that this cluster may not serve.
//!
//! Other Services may lead to the same port, for replication or for reads. Sidecars name their service in the handshake. A
//! client that names none may be a writer, so it counts for every single-active service of its port.

use isthmus_mesh::{name::ServiceName, single_active::Access};

use super::{
    arrival::Arrival,
    client::{Client, Proof},
};
use crate::{upstream::connect::parse_server_name, worker::Worker};

/// Returns the access of a connection, and counts it at the gates that it passes.
pub(super) fn pass(worker: &Worker, arrival: &Arrival) -> Access {
    let gates = &worker.shared.gates;
    if gates.is_empty() {
        return Access::Open;
    }
    let mut services = match named_service(&arrival.client) {
        Some(service) => vec![service],
        None => gates.services_at(arrival.destination.port()),
    };
    let mut passes = arrival.client.passes.borrow_mut();
    // A demoted primary leaves its service, and its connections still have to end.
    services.extend(passes.keys().cloned());
    let mut least = Access::Open;
    for service in services {
        if let Some((access, pass)) = gates.access(&service) {
            passes.insert(service, pass);
            least = least.min(access);
        }
    }
    least
}

fn named_service(client: &Client) -> Option<ServiceName> {
    match client.proof {
        Proof::Mesh(_) => parse_server_name(&client.server_name).map(|(service, _)| service),
        Proof::Istio(_) => service_of_istio(&client.server_name),
        Proof::None | Proof::External(_) => None,
    }
}

/// Reads `outbound_.PORT_.SUBSET_.NAME.NAMESPACE.svc.DOMAIN`.
fn service_of_istio(server_name: &str) -> Option<ServiceName> {
    let host = server_name.strip_prefix("outbound_.")?.splitn(3, "_.").nth(2)?;
    let (name, namespace) = host.split_once(".svc.")?.0.split_once('.')?;
    ServiceName::new(namespace, name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_of_istio_names_its_service_and_a_tunnel_names_none() {
        for name in ["outbound_.5432_._.db.shop.svc.cluster.local", "outbound_.5432_.v1_.db.shop.svc.example"] {
            assert_eq!(service_of_istio(name), "shop/db".parse().ok());
        }
        assert_eq!(service_of_istio("outbound_.5432_._.db.example.com"), None);
        assert_eq!(service_of_istio(""), None);
    }
}
