//! The objects that Flagger and Argo Rollouts write: their routes, the split that the cluster publishes, and the waves.

use isthmus_config::compile::{Compilation, Compiled, MAX_GROUPS, Workload, finding::Kind};
use isthmus_mesh::{
    model::{EndpointState, Resource, WeightedDestination},
    name::ServiceName,
    split::Split,
    statement::Content,
};

use crate::compile::support::{Cluster, finding_fields, workload, yaml};

const HASH: &str = "rollouts-pod-template-hash";
const VERSION: &str = "labels: {app.kubernetes.io/version: '1.1'}";

fn details() -> ServiceName {
    "bookinfo/details".parse().unwrap()
}

fn service(name: &str, selector: &str) -> String {
    let spec = format!("spec: {{selector: {{{selector}}}, ports: [{{name: http, port: 9080}}]}}");
    yaml(&format!("Service bookinfo/{name}"), "", &spec)
}

fn pod(index: usize, labels: &[(&str, &str)]) -> Workload {
    let labels = labels.iter().map(|(label, value)| ((*label).to_owned(), (*value).to_owned())).collect();
    Workload { labels, ..workload("east", index, "a") }
}

fn virtual_service(http: &str) -> String {
    yaml(
        "VirtualService bookinfo/details",
        "",
        &format!("spec: {{hosts: [details], gateways: [mesh], http: [{http}]}}"),
    )
}

fn weighted(primary: u32, canary: u32) -> String {
    format!(
        "route: [{{destination: {{host: details-primary}}, weight: {primary}}}, \
         {{destination: {{host: details-canary}}, weight: {canary}}}]"
    )
}

fn cluster(files: &[(&str, String)], workloads: Vec<Workload>) -> Cluster {
    let mut cluster = Cluster { workloads, ..Cluster::new("east", &[], &[]) };
    cluster.set_file("export", &yaml("ServiceExport bookinfo/details", "", ""));
    files.iter().for_each(|(name, text)| cluster.set_file(name, text));
    cluster
}

/// The first pod is the primary, and the second one the canary.
fn flagger(route: &str) -> Cluster {
    let files = [
        ("apex", service("details", "app: details-primary")),
        ("primary", service("details-primary", "app: details-primary")),
        ("canary", service("details-canary", "app: details")),
        ("rule", yaml("DestinationRule bookinfo/details-canary", "", "spec: {host: details-canary}")),
        ("rollout", yaml("Canary bookinfo/details", VERSION, "spec: {targetRef: {name: details}}")),
        ("route", route.to_owned()),
    ];
    cluster(&files, vec![pod(0, &[("app", "details-primary")]), pod(1, &[("app", "details")])])
}

/// The first pod has the hash `a`, and the second one `b`.
fn argo(stable: &str, canary: &str, canary_weight: u32) -> Cluster {
    let subsets =
        format!("[{{name: stable, labels: {{{HASH}: {stable}}}}}, {{name: canary, labels: {{{HASH}: {canary}}}}}]");
    let managed = "annotations: {argo-rollouts.argoproj.io/managed-by-rollouts: details}";
    let to = |subset, weight| format!("{{destination: {{host: details, subset: {subset}}}, weight: {weight}}}");
    let route = format!("{{route: [{}, {}]}}", to("stable", 100 - canary_weight), to("canary", canary_weight));
    let files = [
        ("apex", service("details", "app: details")),
        (
            "rule",
            yaml("DestinationRule bookinfo/details", managed, &format!("spec: {{host: details, subsets: {subsets}}}")),
        ),
        ("route", virtual_service(&route)),
    ];
    cluster(&files, vec![pod(0, &[("app", "details"), (HASH, "a")]), pod(1, &[("app", "details"), (HASH, "b")])])
}

fn destinations(compiled: &Compiled) -> Vec<WeightedDestination> {
    compiled.service_for("shop", &details()).unwrap().routes.remove(0).destinations
}

fn weights(compiled: &Compiled) -> Vec<u32> {
    destinations(compiled).iter().map(|to| to.weight).collect()
}

fn published(compiled: &Compiled) -> Vec<Split> {
    let Content::Export(export) = &*compiled.contents["export/bookinfo/details"] else { panic!() };
    export.details.as_ref().unwrap().splits.clone()
}

/// Returns each published part as its Service, its labels, its weight and the number of its endpoints.
fn parts(compiled: &Compiled) -> Vec<String> {
    let parts = published(compiled).into_iter().flat_map(|split| split.parts);
    let described = parts.map(|part| {
        let usable: u32 = part.zones.iter().map(|zone| zone.usable).sum();
        let labels: String = part.labels.values().map(|value| format!("/{value}")).collect();
        format!("{}{labels} {} {usable}", part.service.name(), part.weight)
    });
    described.collect()
}

#[test]
fn every_route_that_flagger_writes_is_accepted_and_its_default_is_published() {
    let sticky = format!(
        "{{name: sticky-route, match: [{{headers: {{Cookie: {{regex: '.*flagger.*abc.*'}}}}}}], {}}}, \
         {{route: [{{destination: {{host: details-primary}}, weight: 90}}, {{destination: {{host: details-canary}}, \
         weight: 10, headers: {{response: {{add: {{Set-Cookie: 'flagger=abc; Max-Age=86400'}}}}}}}}]}}",
        weighted(0, 100)
    );
    let by_header = format!(
        "{{match: [{{headers: {{x-canary: {{exact: insider}}}}, uri: {{prefix: /api}}}}], {}}}, \
         {{match: [{{uri: {{prefix: /api}}}}], route: [{{destination: {{host: details-primary}}, weight: 100}}]}}",
        weighted(0, 100)
    );
    let mirrored =
        format!("{{{}, mirror: {{host: details-canary}}, mirrorPercentage: {{value: 50}}}}", weighted(100, 0));
    let backend = |name, weight| format!("{{group: '', kind: Service, name: {name}, port: 9080, weight: {weight}}}");
    let http_route = format!(
        "spec: {{parentRefs: [{{group: '', kind: Service, name: details, port: 9080}}], \
         rules: [{{matches: [{{path: {{type: PathPrefix, value: /}}}}], backendRefs: [{}, {}]}}]}}",
        backend("details-primary", 90),
        backend("details-canary", 10)
    );
    let delegate = format!("spec: {{hosts: [], gateways: [], http: [{{{}}}]}}", weighted(90, 10));
    let delegate = yaml("VirtualService bookinfo/inner", "", &delegate);
    let delegated = format!("{}\n---\n{delegate}", virtual_service("{delegate: {name: inner, namespace: bookinfo}}"));
    let split = &["details 90 1", "details-canary 10 1"][..];
    let routes = [
        (virtual_service(&format!("{{{}}}", weighted(90, 10))), split),
        (virtual_service(&sticky), split),
        (delegated, split),
        (virtual_service(&by_header), &["details 100 1"]),
        (virtual_service(&mirrored), &["details 100 1", "details-canary 0 1"]),
        (yaml("HTTPRoute bookinfo/details", "", &http_route), split),
    ];
    for (route, expected) in routes {
        let compiled = flagger(&route).compile();
        assert_eq!(compiled.findings, [], "{route}");
        assert_eq!(parts(&compiled), expected, "{route}");
        assert!(destinations(&compiled).iter().all(|to| to.part_of.as_deref() == Some(&details())), "{route}");
    }
}

#[test]
fn a_destination_without_a_ready_endpoint_gives_its_share_away_only_in_a_managed_route() {
    let mut east = flagger(&virtual_service(&format!("{{{}}}", weighted(90, 10))));
    let compilation = east.compile_next(Compilation::default());
    east.workloads[1].state = EndpointState::Unready;
    let compilation = east.compile_next(compilation);
    assert_eq!(compilation.compiled, east.compile());
    assert_eq!(weights(&compilation.compiled), [90, 0]);
    assert_eq!(parts(&compilation.compiled), ["details 90 1", "details-canary 0 0"]);
    assert_eq!(finding_fields(&compilation.compiled), [(Kind::NoEndpoints, "spec.http[0].route[1].destination")]);
    east.set_file("rollout", "");
    let unmanaged = east.compile_next(compilation).compiled;
    assert_eq!(unmanaged, east.compile());
    assert_eq!(weights(&unmanaged), [90, 10]);
    assert_eq!(published(&unmanaged), []);
    assert!(unmanaged.resources.get("split/bookinfo/details").is_none());
}

#[test]
fn a_canary_without_weight_stands_in_for_argo_and_never_for_flagger() {
    assert_eq!(weights(&argo("a", "b", 10).compile()), [90, 10]);
    assert_eq!(weights(&argo("a", "gone", 10).compile()), [90, 0]);
    assert_eq!(weights(&argo("gone", "b", 0).compile()), [0, 1]);
    assert_eq!(weights(&argo("gone", "gone", 10).compile()), [90, 10]);
    let mut east = flagger(&virtual_service(&format!("{{{}}}", weighted(100, 0))));
    east.workloads.remove(0);
    assert_eq!(weights(&east.compile()), [100, 0]);
}

#[test]
fn a_route_that_pins_requests_to_the_canary_is_not_published() {
    let to = |subset, weight| format!("{{destination: {{host: details, subset: {subset}}}, weight: {weight}}}");
    let weighted =
        format!("{{match: [{{uri: {{prefix: /api}}}}], route: [{}, {}]}}", to("stable", 100), to("canary", 0));
    let pinned = format!("{{match: [{{headers: {{x-canary: {{exact: a}}}}}}], route: [{}]}}", to("canary", 100));
    let mut east = argo("a", "b", 0);
    east.set_file("route", &virtual_service(&format!("{weighted}, {pinned}")));
    assert_eq!(parts(&east.compile()), ["details/a 100 1", "details/b 0 1"]);
}

#[test]
fn without_a_route_in_the_mesh_the_weights_of_a_rollout_are_published() {
    let rollout = |weight: u32| {
        let weights = format!(
            "stable: {{podTemplateHash: a, weight: {}}}, canary: {{podTemplateHash: b, weight: {weight}}}",
            100 - weight
        );
        let fields = format!(
            "spec: {{selector: {{matchLabels: {{app: details}}}}}}, status: {{canary: {{weights: {{{weights}}}}}}}"
        );
        yaml("Rollout bookinfo/details", VERSION, &fields)
    };
    let mut east = argo("a", "b", 0);
    east.set_file("route", "");
    east.set_file("rollout", &rollout(0));
    let compilation = east.compile_next(Compilation::default());
    assert_eq!(parts(&compilation.compiled), ["details/a 100 1", "details/b 0 1"]);
    east.set_file("rollout", &rollout(10));
    assert_eq!(parts(&east.compile_next(compilation).compiled), ["details/a 90 1", "details/b 10 1"]);
}

#[test]
fn an_importer_gets_the_split_and_no_name_for_its_parts() {
    let east = flagger(&virtual_service(&format!("{{{}}}", weighted(90, 10))));
    let mut west = Cluster::new("west", &[], &[]);
    west.import_from(&east);
    let compiled = west.compile();
    let Resource::Splits(splits) = &*compiled.resources["split/bookinfo/details"] else { panic!() };
    assert_eq!(splits.remote[&east.local_cluster.cluster], published(&east.compile()));
    assert_eq!(compiled.imports.keys().collect::<Vec<_>>(), [&details()]);
    assert!(compiled.resources.keys().all(|key| !key.contains("canary")));
}

#[test]
fn a_part_in_another_namespace_is_not_opened_to_other_clusters() {
    let route =
        "{route: [{destination: {host: details-primary}, weight: 90}, {destination: {host: vault.bank}, weight: 10}]}";
    let mut east = flagger(&virtual_service(route));
    east.set_file("vault", &service("vault", "app: vault").replace("bookinfo", "bank"));
    let compiled = east.compile();
    assert_eq!(published(&compiled), []);
    assert_eq!(finding_fields(&compiled), [(Kind::NotExported, "metadata.name")]);
}

#[test]
fn subsets_by_hash_survive_the_merging_of_groups() {
    let mut east = argo("a", "b", 10);
    let shard = |index: usize| pod(index, &[("app", "details"), ("a-shard", &index.to_string()), (HASH, "a")]);
    east.workloads.extend((2..2 + MAX_GROUPS).map(shard));
    let compiled = east.compile();
    assert_eq!(parts(&compiled), [format!("details/a 90 {}", MAX_GROUPS + 1), "details/b 10 1".into()]);
    let hashes = compiled.contents.values().filter_map(|content| match &**content {
        Content::Summary(summary) => Some(summary.labels[HASH].as_str()),
        _ => None,
    });
    assert_eq!(hashes.filter(|hash| *hash == "b").count(), 1);
}

#[test]
fn a_rollout_belongs_to_the_service_that_selects_its_pods() {
    let spec = "spec: {template: {metadata: {labels: {app: details}}}, \
                strategy: {canary: {stableService: details-primary, canaryService: details-canary}}}";
    let files = [
        ("apex", service("details", "app: details")),
        ("stable", service("details-primary", &format!("app: details, {HASH}: a"))),
        ("canary", service("details-canary", &format!("app: details, {HASH}: b"))),
        ("route", virtual_service(&format!("{{{}}}", weighted(80, 20)))),
    ];
    let mut east = cluster(&files, argo("a", "b", 0).workloads);
    let compilation = east.compile_next(Compilation::default());
    east.set_file("rollout", &yaml("Rollout bookinfo/app", VERSION, spec));
    let compiled = east.compile_next(compilation).compiled;
    assert_eq!(compiled, east.compile());
    assert_eq!(parts(&compiled), ["details/a 80 1", "details/b 20 1"]);
    assert_eq!(compiled.rollouts[&details()].observed.as_ref().unwrap().revision.as_deref(), Some("1.1"));
    assert!(compiled.rollouts.keys().all(|name| name.name() != "details-canary"));
}

#[test]
fn waves_that_cannot_work_have_a_finding() {
    let reason = |annotations: &str, rollout: Option<&str>| {
        let mut east = flagger(&virtual_service(&format!("{{{}}}", weighted(100, 0))));
        east.import_from(&Cluster::new("west", &[], &[]));
        east.set_file(
            "export",
            &yaml("ServiceExport bookinfo/details", &format!("annotations: {{{annotations}}}"), ""),
        );
        let canary = |metadata| yaml("Canary bookinfo/details", metadata, "spec: {targetRef: {name: details}}");
        east.set_file("rollout", &rollout.map(canary).unwrap_or_default());
        east.compile().findings.iter().map(|finding| finding.reason.clone()).collect::<String>()
    };
    let waves = "isthmus.dev/rollout-waves: 'west; *'";
    assert_eq!(reason(waves, Some(VERSION)), "");
    assert_eq!(reason("", Some("")), "", "without waves the label is not needed");
    assert!(reason(waves, Some("")).starts_with("Canary details has no label app.kubernetes.io/version"));
    assert!(reason(waves, None).starts_with("no Canary or Rollout belongs to its Service"));
    assert!(reason(&waves.replace("west", "wets"), Some(VERSION)).starts_with("no cluster wets is a member"));
    let soak = format!("{waves}, isthmus.dev/rollout-soak: '10'");
    assert!(reason(&soak, Some(VERSION)).starts_with("\"10\" is not a duration"));
}
