//! Which routed calls go to a waypoint of Istio's in place of the pod.

use isthmus_mesh::{
    model::{
        Endpoint, Resource, Service,
        istio::{Proxy, Waypoint},
    },
    name::{HostScope, Locality},
};
use serde_json::{from_value, json};

use super::{
    authority::Authority,
    run,
    sidecar::{Sidecar, account, pod},
};
use crate::{
    routing::forward::{HopRecorder, Target, server_of},
    upstream::{external::ServerAddress, istio::IstioHop},
};

#[tokio::test]
async fn a_routed_call_passes_the_waypoint_and_that_of_an_ingress_only_if_the_service_asks() {
    run(async {
        let istio = Authority::start();
        let endpoint = json!({"id": "cart-0.shop", "address": "127.72.0.7:8080", "locality": Locality::default(), "labels": {},
            "identity": "spiffe://local.mesh.test/ns/shop/sa/cart", "weight": 1, "state": "ready", "targets": {"80": 8080},
            "reach": "address"});
        let endpoint: Endpoint = from_value(endpoint).unwrap();
        let service = Service {
            name: "shop/cart".parse().unwrap(),
            global: false,
            clusterset: false,
            address_index: None,
            clusterset_ip: None,
            cluster_ips: vec![[127, 72, 0, 10].into()],
            ports: vec![],
            exported: None,
            routes: vec![],
            stream_routes: vec![],
            added_ports: vec![],
            grpc_web_ports: vec![],
            subsets: Default::default(),
            policy: Default::default(),
        };
        for (is_ingress, serves_ingress, expected) in [
            (false, false, "waypoint 127.72.0.10:80"),
            (true, true, "waypoint 127.72.0.10:80"),
            (true, false, "cart 127.72.0.7:8080"),
        ] {
            let waypoint = Waypoint {
                service: service.name.clone(),
                addresses: service.cluster_ips.clone(),
                account: account("waypoint"),
                pods: vec![],
                serves_ingress,
                bound_pods: vec![],
            };
            let cart = pod("cart", endpoint.address.ip(), Proxy::Ztunnel);
            let resources = vec![Resource::Service(service.clone()), cart, Resource::IstioWaypoint(waypoint.into())];
            let proxy = Sidecar::in_role(&istio, resources, is_ingress.then(Default::default)).await;
            let state = proxy.worker.shared.snapshot.load().service(&service.name).unwrap();
            let hops = HopRecorder::default();
            let target = Target::new(&state, HostScope::Cluster, None, 80, &hops);
            let chosen = server_of(&proxy.worker, &target, &endpoint, None).unwrap();
            let Ok(ServerAddress::Istio(to, IstioHop::Hbone { server, .. })) = &chosen.address else { panic!("no tunnel") };
            assert_eq!(format!("{} {to}", server.name), expected);
        }
    })
    .await;
}
