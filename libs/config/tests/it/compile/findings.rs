//! Invalid objects and missing references.

use isthmus_config::compile::finding::Kind;

use crate::compile::support::{Cluster, DETAILS, POLICY, ROUTES, finding_fields, service};

#[test]
fn a_route_to_an_unknown_subset_is_reported_and_the_others_apply() {
    let west = Cluster::new("west", &[DETAILS, ROUTES], &["a"]);
    let compiled = west.compile();
    let routes = &service(&compiled).routes;
    assert_eq!(routes[0].destinations.len(), 1);
    assert_eq!(routes[0].timeout, Some(std::time::Duration::from_secs(2)));
    assert!(compiled.findings[0].reason.contains("v9"), "{:?}", compiled.findings);
}

#[test]
fn a_route_that_applies_in_part_differs_from_one_without_effect() {
    let route = |name: &str, hosts: &str| {
        format!(
            "{{apiVersion: networking.istio.io/v1, kind: VirtualService, metadata: {{name: {name}, namespace: bookinfo}}, \
             spec: {{hosts: {hosts}, http: [{{route: [{{destination: {{host: details}}}}]}}]}}}}"
        )
    };
    let first = route("a", "[details]");
    let kinds = |second: &str| {
        let compiled = Cluster::new("west", &[DETAILS, &first, second], &["a"]).compile();
        let of_second = compiled.findings.iter().filter(|finding| finding.file == "02.yaml");
        of_second
            .filter(|finding| !finding.kind.is_unresolved_reference())
            .map(|finding| finding.kind)
            .collect::<Vec<_>>()
    };
    assert_eq!(kinds(&route("b", "[details]")), [Kind::Conflicted]);
    assert_eq!(kinds(&route("b", "[details, other]")), [Kind::Invalid], "the route still applies to the other host");
    assert_eq!(kinds(&route("b", "[]")), [Kind::FullyInvalid]);
    assert_eq!(kinds(&route("b", "['']")), [Kind::FullyInvalid]);
}

#[test]
fn of_two_subsets_with_the_same_name_the_second_is_reported() {
    let subsets = "subsets: [{name: v1, labels: {version: v1}}, {name: v1, labels: {version: v2}}]";
    let rule =
        ROUTES.replace("subsets: [{name: v1, labels: {version: v1}}]", subsets).replace("subset: v9", "subset: v1");
    let compiled = Cluster::new("west", &[DETAILS, &rule], &["a"]).compile();
    assert_eq!(finding_fields(&compiled), [(Kind::Invalid, "spec.subsets[1].name")]);
    assert_eq!(service(&compiled).subsets["v1"].labels["version"], "v1");
}

#[test]
fn a_missing_reference_is_reported_at_its_field() {
    let routes = ROUTES.replace("host: details, subset: v9", "host: reviews");
    let west = Cluster::new("west", &[DETAILS, &routes], &["a"]);
    let compiled = west.compile();
    assert_eq!(finding_fields(&compiled), [(Kind::NoService, "spec.http[0].route[1].destination.host")]);
    let reason = &compiled.findings[0].reason;
    assert_eq!(reason, "there is no Service bookinfo/reviews here, and no other cluster offers it to this one");
    let policy = POLICY.replace("names: [details]", "names: [details, ratings]");
    let compiled = Cluster::new("north", &[&routes, &policy], &[]).compile();
    let of_policy = "spec.services.names";
    let expected = [
        (Kind::NoService, "spec.host"),
        (Kind::NoService, "spec.hosts"),
        (Kind::NoService, "spec.http[0].route[0].destination.host"),
        (Kind::NoService, "spec.http[0].route[1].destination.host"),
        (Kind::NoService, &format!("{of_policy}[0]")),
        (Kind::NoService, &format!("{of_policy}[1]")),
    ];
    let mut of_kind = finding_fields(&compiled);
    of_kind.sort_by_key(|(_, field)| *field);
    assert_eq!(of_kind, expected, "{:?}", compiled.findings);
    // Another cluster exports it.
    let mut north = Cluster::new("north", &[ROUTES], &[]);
    north.import_from(&west);
    assert_eq!(finding_fields(&north.compile()), [(Kind::NoSubset, "spec.http[0].route[1].destination.subset")]);
}

#[test]
fn an_export_without_a_service_is_reported_with_the_reason() {
    let (service, export) = DETAILS.split_once("---").unwrap();
    let alone = Cluster::new("west", &[export], &[]).compile();
    assert_eq!(finding_fields(&alone), [(Kind::NoService, "metadata.name")]);
    let external = service.replace("selector: {app: details}", "type: ExternalName\n  externalName: api.example");
    let external = Cluster::new("west", &[&external, export], &[]).compile();
    assert_eq!(finding_fields(&external), [(Kind::ExternalService, "metadata.name")]);
}

#[test]
fn unknown_clusters_are_reported_once_other_members_are_known() {
    let mesh_cluster = "apiVersion: isthmus.dev/v1alpha1\nkind: MeshCluster\nmetadata: {name: north}\nspec: {imports: {bookinfo: [west, east]}, operators: [south, north]}\n";
    let other_cluster = mesh_cluster.replace("name: north", "name: west");
    let policy = POLICY.replace("never: [west]", "never: [mars]");
    let policy = policy
        .replace("names: [details]}", "names: [details]}, tiers: [{clusters: ['@SameAsImporter@', west, venus]}]");
    let mut north = Cluster::new("north", &[mesh_cluster, &other_cluster, &policy, DETAILS], &[]);
    assert_eq!(finding_fields(&north.compile()), [], "no other members are known yet");
    north.import_from(&Cluster::new("west", &[DETAILS], &["a"]));
    let fields = ["spec.constraints.never", "spec.imports[bookinfo]", "spec.operators", "spec.tiers[0].clusters"];
    let compiled = north.compile();
    let mut of_kind = finding_fields(&compiled);
    of_kind.sort_by_key(|(_, field)| *field);
    assert_eq!(of_kind, fields.map(|field| (Kind::NoCluster, field)), "{:?}", compiled.findings);
    assert!(
        compiled
            .findings
            .iter()
            .any(|finding| finding.reason == "no cluster mars is a member of this mesh; its clusters are north, west")
    );
}
