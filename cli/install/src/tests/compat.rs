//! The released forms, as programs of earlier releases use them.

#![allow(deprecated)]

use serde_json::json;

use crate::compat::authorizers::denials;

#[test]
fn a_refused_script_that_strips_a_header_is_listed() {
    let extension = json!({
        "apiVersion": "extensions.istio.io/v1alpha1", "kind": "TrafficExtension",
        "metadata": { "name": "strip", "namespace": "shop" },
        "spec": { "lua": { "inlineCode": "function envoy_on_request(r) r:headers():remove('x-user')" } },
    });
    assert_eq!(denials(vec![extension]).unwrap().len(), 1);
}

#[test]
fn an_authorizer_that_cannot_be_parsed_is_listed() {
    for (filter, listed) in [("envoy.ext_authz", 1), ("envoy.gzip", 0)] {
        let object = json!({
            "apiVersion": "networking.istio.io/v1alpha3", "kind": "EnvoyFilter",
            "metadata": { "name": "old", "namespace": "shop" },
            "spec": { "filters": [{ "filterName": filter }] },
        });
        assert_eq!(denials(vec![object]).unwrap().len(), listed, "{filter}");
    }
}

#[test]
fn a_refused_authorizer_is_listed_outside_the_root_namespaces_too() {
    let refused = |name: &str, filter: &str| {
        let patch = json!({ "operation": "INSERT_FIRST", "value": { "name": filter } });
        let annotations = json!({ "galley.istio.io/analyze-suppress": "*" });
        json!({
            "apiVersion": "networking.istio.io/v1alpha3", "kind": "EnvoyFilter",
            "metadata": { "name": name, "namespace": "shop", "annotations": annotations },
            "spec": { "configPatches": [{ "applyTo": "HTTP_FILTER", "patch": patch }] },
        })
    };
    let filters = vec![refused("login", "envoy.filters.http.ext_authz"), refused("stats", "istio.stats")];
    let listed = denials(filters).unwrap();
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert!(listed[0].starts_with("EnvoyFilter shop/login: ") && listed[0].ends_with("get 403"), "{listed:?}");
}
