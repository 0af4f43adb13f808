//! A pod gets other labels while it is served.

use std::collections::BTreeMap;

use isthmus_mesh::model::{HttpMatch, HttpRoute, Resource, SourceMatch, node_pod::Mode, proxy::Proxy};

use super::{DETAILS, Mesh};
use crate::support::{PORT, eventually};

#[tokio::test]
async fn source_labels_match_the_new_labels_of_a_pod_and_not_its_neighbour() {
    let labels = BTreeMap::from([("stage".to_owned(), "green".to_owned())]);
    let source = SourceMatch { namespace: None, labels: labels.clone() };
    let matches = vec![HttpMatch { source, ..HttpMatch::default() }];
    let route = HttpRoute { name: "from-green".into(), matches, ..HttpRoute::default() };
    let mut mesh = Mesh::start().await;
    for resource in &mut mesh.resources {
        if let Resource::Service(service) = resource {
            service.routes = vec![route.clone()];
        }
    }
    let proxy = mesh.generation(4).await;
    mesh.until_all_have_streams().await;
    let trace = async |pod: &str| proxy.get(&format!("/pods/{pod}/trace?host={DETAILS}&port={PORT}")).await;
    assert!(!trace("shop/cart").await.contains(&route.name));

    let Resource::NodePod(mut cart) = mesh.cart.resource(None) else { panic!("it is a pod") };
    let Mode::Ambient(ambient) = &mut cart.mode else { panic!("it is ambient") };
    ambient.labels.clone_from(&labels);
    mesh.cluster.fake_control.apply(&[&Resource::NodePod(cart)], vec![]).await;
    eventually("the route matches", || async {
        let hops = trace("shop/cart").await;
        hops.contains(&route.name).then_some(()).ok_or(hops)
    })
    .await;
    assert!(!trace("bookinfo/details").await.contains(&route.name));

    let described: Proxy = serde_json::from_str(&proxy.get("/pods/shop/cart/workload").await).unwrap();
    assert_eq!(described.labels, labels, "`isthmus explain` selects routes by these");
}
