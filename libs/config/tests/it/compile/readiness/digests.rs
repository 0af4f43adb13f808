//! The digest of a service's settings, which ends a proof when it changes.

use isthmus_config::{
    compile::Compilation,
    readiness::{Configuration, internal::service_digest},
};

use super::fleet::Fleet;

fn digest_of_orders(configuration: &Configuration) -> u32 {
    service_digest(configuration, &"shop/orders".parse().unwrap())
}

#[test]
fn the_digest_follows_each_edit_and_an_earlier_configuration_keeps_its_own() {
    let first = Fleet::new();
    let other_service = first.clone().run("east", "stock", "v1");
    let other_port = other_service.clone().service("east", "orders", "name: http, port: 80, targetPort: 9000");
    let own_callers = "host: orders, exportTo: [web], trafficPolicy: {loadBalancer: {simple: RANDOM}}";
    let other_routing = other_port.clone().apply("east", "DestinationRule orders", own_callers);
    let removed = other_routing.clone().change("east", |cluster| drop(cluster.files.remove("Service orders")));
    let steps = [(other_service, false), (other_port, true), (other_routing, true), (removed, true)];

    let mut compilation = first.clusters["east"].compile_next(Compilation::default());
    for (step, (fleet, changes)) in steps.iter().enumerate() {
        let earlier = Configuration::new(&compilation).unwrap();
        let before = digest_of_orders(&earlier);
        let east = &fleet.clusters["east"];
        compilation = east.compile_next(compilation);

        let now = digest_of_orders(&Configuration::new(&compilation).unwrap());
        let from_scratch = Configuration::new(&east.compile_next(Compilation::default())).unwrap();
        assert_eq!(now, digest_of_orders(&from_scratch), "step {step}");
        assert_eq!(now != before, *changes, "step {step}");
        assert_eq!(digest_of_orders(&earlier), before, "step {step}");
    }
}
