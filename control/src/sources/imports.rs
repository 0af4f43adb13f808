//! Derives the ServiceImports from a compilation: the services that this and other clusters export to this one.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_core::{
    model::{Endpoints, Resource, Service},
    name::{ClusterName, ServiceName},
    statement::Protocol,
};
use isthmus_kubernetes::service_imports::ServiceImport;
use tokio::sync::watch;

use crate::reconciler::compiler::Compiled;

/// Publishes the ServiceImports after each compilation that includes the remote clusters. Before the first one they are
/// unknown.
pub(super) async fn follow(
    local_cluster: ClusterName,
    mut compiled: watch::Receiver<Option<Arc<Compiled>>>,
    sender: watch::Sender<Option<Arc<Vec<ServiceImport>>>>,
) {
    let mut last: Vec<(Arc<Resource>, Vec<ClusterName>)> = vec![];
    while compiled.changed().await.is_ok() {
        let latest = compiled.borrow_and_update().clone();
        let Some(latest) = latest.filter(|latest| !latest.partial) else { continue };
        let services = clusterset_services(&latest);
        let is_same = |((last, exporters), (new, new_exporters)): (&(_, Vec<ClusterName>), &(_, Vec<ClusterName>))| {
            Arc::ptr_eq(last, new) && exporters == new_exporters
        };
        // Most compilations change the number of endpoints alone.
        if sender.borrow().is_some() && last.len() == services.len() && last.iter().zip(&services).all(is_same) {
            continue;
        }
        let imports = service_imports(&services, &local_cluster);
        last = services;
        sender.send_if_modified(|previous| {
            let differs = previous.as_deref() != Some(&imports);
            if differs {
                *previous = Some(Arc::new(imports));
            }
            differs
        });
    }
}

/// Returns the services that any cluster exports, each with the remote ones that do.
fn clusterset_services(compiled: &Compiled) -> Vec<(Arc<Resource>, Vec<ClusterName>)> {
    let endpoints: BTreeMap<&ServiceName, &Endpoints> = compiled
        .resources
        .values()
        .filter_map(|resource| match resource.as_ref() {
            Resource::Endpoints(endpoints) => Some((&endpoints.service, endpoints)),
            _ => None,
        })
        .collect();
    let with_exporters = |resource: &Arc<Resource>| match resource.as_ref() {
        Resource::Service(service) if service.clusterset => {
            let exporters = endpoints.get(&service.name).into_iter().flat_map(|endpoints| endpoints.remote.keys());
            Some((Arc::clone(resource), exporters.cloned().collect()))
        }
        _ => None,
    };
    compiled.resources.values().filter_map(with_exporters).collect()
}

/// Returns the ServiceImports, ordered by name.
fn service_imports(services: &[(Arc<Resource>, Vec<ClusterName>)], local_cluster: &ClusterName) -> Vec<ServiceImport> {
    let import = |(resource, exporters): &(Arc<Resource>, Vec<ClusterName>)| match resource.as_ref() {
        Resource::Service(service) => import(service, exporters, local_cluster),
        _ => None,
    };
    services.iter().filter_map(import).collect()
}

fn import(service: &Service, remote_clusters: &[ClusterName], local_cluster: &ClusterName) -> Option<ServiceImport> {
    let exporting_local_cluster = service.exported.is_some().then_some(local_cluster);
    Some(ServiceImport {
        namespace: service.name.namespace().to_owned(),
        name: service.name.name().to_owned(),
        ports: service.ports.iter().map(|port| (port.name.clone(), port.port, app_protocol(port.protocol))).collect(),
        ip: service.clusterset_ip?.to_string(),
        clusters: remote_clusters.iter().chain(exporting_local_cluster).map(ToString::to_string).collect(),
    })
}

/// Returns the value of `appProtocol`. Kubernetes allows IANA's names of services and some names of its own (KEP-3726). Those
/// have no word for gRPC, which is HTTP/2, or for bytes and TLS of any kind.
fn app_protocol(protocol: Protocol) -> Option<&'static str> {
    match protocol {
        Protocol::Http => Some("http"),
        Protocol::Http2 | Protocol::Grpc => Some("kubernetes.io/h2c"),
        Protocol::Tcp | Protocol::Tls | Protocol::Detect => None,
    }
}

#[cfg(test)]
mod tests {
    use isthmus_core::statement::{Consumers, Port};

    use super::*;

    fn service(name: &str, clusterset: bool, exported: bool) -> Arc<Resource> {
        Arc::new(Resource::Service(Service {
            name: ServiceName::new("shop", name).unwrap(),
            global: false,
            clusterset,
            address_index: Some(17),
            clusterset_ip: clusterset.then_some([242, 0, 0, 17].into()),
            cluster_ips: vec![],
            ports: vec![Port { name: "grpc".into(), port: 80, protocol: Protocol::Grpc }],
            exported: exported.then_some(Consumers::All),
            routes: vec![],
            stream_routes: vec![],
            added_ports: vec![],
            subsets: BTreeMap::new(),
            policy: Default::default(),
        }))
    }

    fn compiled_from(resources: Vec<Arc<Resource>>) -> Compiled {
        let resources = resources.into_iter().map(|resource| (resource.key().into(), resource)).collect();
        Compiled { resources, ..Compiled::default() }
    }

    #[test]
    fn clusterset_services_are_imported_with_their_exporting_clusters() {
        let remote = [("west".parse().unwrap(), vec![])].into();
        let cart = ServiceName::new("shop", "cart").unwrap();
        let endpoints = Arc::new(Resource::Endpoints(Endpoints { service: cart, local: vec![], remote }));
        let resources = vec![service("cart", true, true), service("own", false, false), endpoints];
        let compiled = compiled_from(resources);
        let imports = service_imports(&clusterset_services(&compiled), &"east".parse().unwrap());
        let [cart] = imports.as_slice() else { panic!("one is offered: {imports:?}") };
        assert_eq!((cart.name.as_str(), cart.ip.as_str()), ("cart", "242.0.0.17"));
        assert_eq!(cart.clusters, ["east".to_owned(), "west".to_owned()].into());
        assert_eq!(cart.ports, [("grpc".to_owned(), 80, Some("kubernetes.io/h2c"))]);
    }

    #[tokio::test]
    async fn imports_are_not_published_before_remote_clusters_are_known() {
        let ((compile, compiled), (sender, mut imports)) = (watch::channel(None), watch::channel(None));
        let following = tokio::spawn(follow("east".parse().unwrap(), compiled, sender));
        let compilation = |partial, resources| Some(Arc::new(Compiled { partial, ..compiled_from(resources) }));
        compile.send_replace(compilation(true, vec![service("own", true, true)]));
        tokio::task::yield_now().await;
        compile.send_replace(compilation(false, vec![service("cart", true, true)]));
        let first = imports.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert_eq!(first.iter().map(|import| import.name.as_str()).collect::<Vec<_>>(), ["cart"]);
        compile.send_replace(compilation(true, vec![]));
        drop(compile);
        following.await.unwrap();
        assert_eq!(imports.borrow().as_ref(), Some(&first), "a partial compilation changes nothing");
    }
}
