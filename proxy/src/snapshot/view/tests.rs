use isthmus_mesh::{
    model::{CallerRouting, ClientTls, ClientTlsMode, ExternalService, HostDefinition, Routing, Service, Subset},
    statement::Port,
};
use isthmus_runtime::feed::Upsert;

use super::*;
use crate::snapshot::{
    CatalogBuilder, HiddenTls,
    builder::tests::{endpoints, failover, service, service_name},
    tests::{common, upsert},
};

fn view(namespace: &str) -> View {
    let mut view = View::new(common(), 1);
    view.set_namespace(namespace);
    Arc::make_mut(&mut view.snapshot.context).addressing = Addressing::Captured;
    view
}

fn apply<const N: usize>(builder: &mut CatalogBuilder, upserts: Vec<Upsert>, views: &mut [View; N]) -> [Snapshot; N] {
    builder.stage(upserts, &[], true);
    let (catalog, changes) = builder.publish();
    views.each_mut().map(|view| view.follow(&catalog, &changes))
}

fn external_host(host: &str) -> Upsert {
    let Resource::Service(template) = service("details").resource else { panic!("it is a service") };
    let ports = vec![Port { name: "http".into(), port: 80, protocol: Protocol::Http }];
    let service = Service { name: ServiceName::of_host(host).unwrap(), ports: ports.clone(), ..template };
    let definitions = vec![HostDefinition { host: host.into(), ports, ..HostDefinition::default() }];
    upsert(Resource::ExternalService(Box::new(ExternalService { service, definitions, routed: vec![] })))
}

#[test]
fn workloads_share_a_service_and_each_has_the_routing_of_its_namespace() {
    let subsets = BTreeMap::from([("v1".to_owned(), Subset::default())]);
    let routing = CallerRouting { subsets, ..CallerRouting::new("shop", service_name("details"), Default::default()) };
    let upserts = vec![service("details"), upsert(Resource::CallerRouting(routing))];
    let snapshots = apply(&mut CatalogBuilder::of_node(), upserts, &mut [view("shop"), view("bank")]);
    let [in_shop, in_bank] = snapshots.each_ref().map(|snapshot| snapshot.entry(&service_name("details")).unwrap());
    assert!(Arc::ptr_eq(in_shop, in_bank));
    let has_subset =
        |snapshot: &Snapshot| snapshot.service(&service_name("details")).unwrap().priorities(Some("v1")).is_some();
    assert_eq!(snapshots.each_ref().map(has_subset), [true, false]);
}

#[test]
fn a_change_builds_states_only_for_the_callers_and_a_workload_takes_its_states_with_it() {
    let mut builder = CatalogBuilder::of_node();
    let mut views = [view("shop"), view("shop")];
    let first = apply(&mut builder, vec![service("details"), endpoints("details", &["west"])], &mut views);
    first[0].service(&service_name("details")).unwrap();
    let next = apply(&mut builder, vec![failover("details", "west", 0.5, None)], &mut views);
    assert_eq!(next.each_ref().map(|snapshot| snapshot.called_services().count()), [1, 0]);

    let state = Arc::downgrade(&next[0].service(&service_name("details")).unwrap());
    let [caller, _] = views;
    caller.leave();
    assert!(state.upgrade().is_none());
}

#[test]
fn external_hosts_are_read_once_for_each_viewpoint_also_by_a_workload_that_comes_later() {
    let mut builder = CatalogBuilder::of_node();
    let mut views = [view("shop"), view("shop"), view("bank")];
    apply(&mut builder, vec![external_host("a.example")], &mut views);
    let [first, second, other] = apply(&mut builder, vec![external_host("b.example")], &mut views);
    assert!(Arc::ptr_eq(&first.external_hosts, &second.external_hosts));

    let (catalog, changes) = builder.publish();
    views.iter_mut().for_each(|view| drop(view.follow(&catalog, &changes)));
    let [late, late_and_alone] = ["shop", "web"].map(|namespace| view(namespace).follow(&catalog, &Changes::default()));
    assert!(Arc::ptr_eq(&first.external_hosts, &late.external_hosts));
    for snapshot in [first, other, late, late_and_alone] {
        assert_eq!(snapshot.external_hosts.iter().count(), 2);
    }
}

#[test]
fn a_host_with_tls_is_refused_to_the_proxies_from_which_its_entry_is_hidden() {
    for host in ["otel.example.test", "*.example.test"] {
        let Resource::ExternalService(mut external) = external_host(host).resource else { panic!("it is a host") };
        external.definitions[0].namespace = "shop".into();
        external.definitions[0].export_to = vec!["shop".into()];
        let mut routing = Routing::default();
        routing.policy.tls = Some(Box::new(ClientTls { mode: ClientTlsMode::Simple, ..ClientTls::default() }));
        let routing = CallerRouting::new("shop", external.service.name.clone(), routing);
        let upserts = vec![upsert(Resource::ExternalService(external)), upsert(Resource::CallerRouting(routing))];
        let [shop, bank] = apply(&mut CatalogBuilder::of_node(), upserts.clone(), &mut [view("shop"), view("bank")]);
        let mut builder = CatalogBuilder::default();
        builder.addressing = Addressing::ClusterProxy;
        let [cluster_proxy] = apply(&mut builder, upserts, &mut [view("shop")]);
        let check = |snapshot, port| HiddenTls::default().check(snapshot, "otel.example.test", port);
        assert_eq!(check(&shop, 80), Ok(()));
        assert_eq!(check(&bank, 81), Ok(()));
        assert!(check(&bank, 80).unwrap_err().contains("add bank to their exportTo"));
        assert!(check(&cluster_proxy, 80).is_err());
    }
}
