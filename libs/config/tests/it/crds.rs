//! Compares the CRDs in `deploy/crds` with the types in core, in both directions.
//!
//! A field that exists only in the schema would be accepted by the API server and then rejected here. A field that
//! exists only in core would be dropped by the API server without a message.

mod fields;
mod istio;
mod schema;

use std::collections::{BTreeMap, BTreeSet};

use fields::fields;
use isthmus_config::resource::{
    Body, Object, ObjectError,
    kubernetes::{Consent, MeshClusterSpec, ServiceExportSpec},
    parse_documents, parse_documents_unvalidated,
};
use isthmus_mesh::{
    failover_policy::{
        BurnRate, Cap, Connections, Constraints, ErrorRate, Failback, FailoverPolicy, Latency, ServiceSelector,
        SingleActive, Spill, SwitchMode, TierSpec, Triggers, WhenFull, WhenNothingHealthy,
    },
    selector::{LabelSelector, Operator, PropertySelector, Requirement},
};
use schema::{Crd, Node};
use serde_json::Value;

type Known = Vec<(&'static str, &'static [&'static str])>;

/// The paths in the schema of a FailoverPolicy that have fields or choices, with those in core.
fn failover_policy() -> Known {
    vec![
        ("spec", fields::<FailoverPolicy>()),
        ("spec.services", fields::<ServiceSelector>()),
        ("spec.services.selector", fields::<LabelSelector>()),
        ("spec.services.selector.matchExpressions[]", fields::<Requirement>()),
        ("spec.services.selector.matchExpressions[].operator", fields::<Operator>()),
        ("spec.tiers[]", fields::<TierSpec>()),
        ("spec.tiers[].propertySelector", fields::<PropertySelector>()),
        ("spec.tiers[].propertySelector.matchExpressions[]", fields::<Requirement>()),
        ("spec.tiers[].propertySelector.matchExpressions[].operator", fields::<Operator>()),
        ("spec.leave", fields::<Triggers>()),
        ("spec.leave.errorRate", fields::<ErrorRate>()),
        ("spec.leave.latency", fields::<Latency>()),
        ("spec.leave.burnRate", fields::<BurnRate>()),
        ("spec.caps[]", fields::<Cap>()),
        ("spec.failback", fields::<Failback>()),
        ("spec.connections", fields::<Connections>()),
        ("spec.constraints", fields::<Constraints>()),
        ("spec.spill", fields::<Spill>()),
        ("spec.singleActive", fields::<SingleActive>()),
        ("spec.singleActive.mode", fields::<SwitchMode>()),
        ("spec.whenFull", fields::<WhenFull>()),
        ("spec.whenNothingHealthy", fields::<WhenNothingHealthy>()),
    ]
}

fn mesh_cluster() -> Known {
    vec![("spec", fields::<MeshClusterSpec>()), ("spec.consent", fields::<Consent>())]
}

fn rate_limit() -> Known {
    use isthmus_config::resource::{istio::virtual_service::StringMatch, rate_limit::*};
    use isthmus_mesh::{model::filter::FailureMode, telemetry::spec::WorkloadSelector};
    vec![
        ("spec", fields::<RateLimitSpec>()),
        ("spec.selector", fields::<WorkloadSelector>()),
        ("spec.direction", fields::<Direction>()),
        ("spec.scope", fields::<Scope>()),
        ("spec.failureMode", fields::<FailureMode>()),
        ("spec.rules[]", fields::<Rule>()),
        ("spec.rules[].per[]", fields::<Key>()),
        ("spec.rules[].match", fields::<RequestMatch>()),
        ("spec.rules[].match.path", fields::<StringMatch>()),
        ("spec.rules[].match.headers{}", fields::<StringMatch>()),
    ]
}

fn our_crds() -> [(Crd, Known); 3] {
    [
        (Crd::read("isthmus.dev_failoverpolicies.yaml"), failover_policy()),
        (Crd::read("isthmus.dev_meshclusters.yaml"), mesh_cluster()),
        (Crd::read("isthmus.dev_ratelimits.yaml"), rate_limit()),
    ]
}

fn parse(document: &Value) -> Result<Object, ObjectError> {
    parse_documents_unvalidated("sample.yaml", &document.to_string()).remove(0)
}

#[test]
fn crds_of_isthmus_have_exactly_the_fields_that_core_reads() {
    for (crd, known) in our_crds() {
        let in_schema: BTreeMap<_, BTreeSet<_>> = crd.nodes().iter().filter_map(Node::members).collect();
        let in_core: BTreeMap<_, BTreeSet<_>> = known
            .into_iter()
            .map(|(path, names)| (path.to_owned(), names.iter().map(ToString::to_string).collect()))
            .collect();
        assert_eq!(in_schema, in_core, "{}", crd.file);
    }
}

#[test]
fn the_crd_of_service_exports_has_every_field_that_core_reads() {
    let crd = Crd::read("multicluster.x-k8s.io_serviceexports.yaml");
    let in_schema: BTreeMap<_, BTreeSet<_>> = crd.nodes().iter().filter_map(Node::members).collect();
    for name in fields::<ServiceExportSpec>() {
        assert!(in_schema["spec"].contains(*name), "spec.{name} is not in the schema");
    }
}

#[test]
fn core_parses_every_field_and_every_choice_of_a_schema() {
    for (crd, _) in our_crds() {
        let all = crd.sample();
        parse(&all).unwrap_or_else(|error| panic!("{}: {error}\n{all}", crd.file));
        for node in crd.nodes() {
            for choice in node.choices() {
                let mut changed = all.clone();
                *changed.pointer_mut(&node.pointer).unwrap() = choice.clone();
                parse(&changed).unwrap_or_else(|error| panic!("{} {}: {choice}: {error}", crd.file, node.path));
            }
        }
    }
}

#[test]
fn schema_and_core_require_the_same_fields() {
    let mut required = 0;
    for (crd, _) in our_crds() {
        for node in crd.nodes() {
            for (name, is_required) in node.properties() {
                let mut without = crd.sample();
                without.pointer_mut(&node.pointer).unwrap().as_object_mut().unwrap().remove(&name);
                let parsed = parse(&without);
                let description = format!("{} {}.{name}: {parsed:?}", crd.file, node.path);
                assert_eq!(parsed.is_err(), is_required, "{description}");
                required += usize::from(is_required);
            }
        }
    }
    assert!(required >= 4, "errorRate.above, latency.above, key and operator are: {required}");
}

#[test]
fn integers_have_the_same_bounds_in_schema_and_core() {
    let mut checked = 0;
    for (crd, _) in our_crds() {
        for node in crd.nodes() {
            let Some((least, most)) = node.bounds() else { continue };
            let with = |value: i64| {
                let mut changed = crd.sample();
                *changed.pointer_mut(&node.pointer).unwrap() = value.into();
                parse(&changed).is_ok()
            };
            let accepted = [least - 1, least, most, most + 1].map(with);
            assert_eq!(accepted, [false, true, true, false], "{} {}", crd.file, node.path);
            checked += 1;
        }
    }
    assert_eq!(checked, 5, "healthyAtLeast, weights, requests, burst and ports");
}

#[test]
fn only_a_mesh_cluster_may_omit_its_spec() {
    let [(policy, _), (cluster, _), _] = our_crds();
    assert!(policy.requires_spec() && !cluster.requires_spec());
    let bare = |crd: &Crd| {
        let mut bare = crd.sample();
        bare.as_object_mut().unwrap().remove("spec");
        parse(&bare)
    };
    assert!(bare(&policy).is_err());
    assert_eq!(bare(&cluster).unwrap().body, Body::MeshCluster(MeshClusterSpec::default()));
}

#[test]
fn the_kustomize_base_has_the_same_definitions() {
    let base = schema::documents("kustomize/base/crds.yaml");
    let ours: Vec<_> =
        schema::DEFINITIONS.iter().map(|file| schema::documents(&format!("crds/{file}")).remove(0)).collect();
    assert_eq!(base.len(), ours.len());
    for definition in ours {
        let name = &definition["metadata"]["name"];
        let rendered = base.iter().find(|other| other["metadata"]["name"] == *name);
        assert!(
            rendered == Some(&definition),
            "{name} in deploy/kustomize/base is not that of deploy/crds: run deploy/render"
        );
    }
}

#[test]
fn the_examples_for_kubernetes_are_accepted() {
    for file in ["serviceexport.yaml", "failoverpolicy.yaml"] {
        let path = schema::deploy().join("examples/kubernetes").join(file);
        let parsed = parse_documents(file, &std::fs::read_to_string(path).unwrap());
        assert!(!parsed.is_empty(), "{file}");
        for object in parsed {
            object.unwrap_or_else(|errors| panic!("{errors:?}"));
        }
    }
}
