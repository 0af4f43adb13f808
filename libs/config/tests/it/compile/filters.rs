//! RateLimits and EnvoyFilters: who gets them, and what is refused.

use isthmus_config::{
    compile::{Compiled, finding::Kind},
    resource::parse_documents,
};

use crate::compile::support::Cluster;

const HEADER: &str = "{applyTo: VIRTUAL_HOST, patch: {operation: MERGE, value: {responseHeadersToRemove: [server]}}}";

fn envoy_filter(namespace: &str, patches: &str) -> Compiled {
    let head = "apiVersion: networking.istio.io/v1alpha3\nkind: EnvoyFilter";
    let yaml = format!("{head}\nmetadata: {{name: a, namespace: {namespace}}}\nspec: {{configPatches: [{patches}]}}");
    Cluster::new("east", &[&yaml], &[]).compile()
}

fn keys(compiled: &Compiled) -> Vec<&str> {
    compiled.resources.keys().filter_map(|key| key.strip_prefix("filters/")).collect()
}

#[test]
fn only_an_envoy_filter_in_a_root_namespace_is_for_other_namespaces() {
    assert_eq!(keys(&envoy_filter("shop", HEADER)), ["shop"]);
    assert_eq!(keys(&envoy_filter("isthmus-system", HEADER)), ["*"]);
    assert_eq!(keys(&envoy_filter("istio-system", HEADER)), ["*"]);
}

#[test]
fn one_field_that_cannot_be_translated_refuses_the_whole_object() {
    let filter = |config: &str| {
        format!(
            "{{applyTo: HTTP_FILTER, patch: {{operation: ADD, value: {{name: f, typed_config: {{'@type': {config}}}}}}}}}"
        )
    };
    for (patch, field, reason) in [
        ("{applyTo: BOOTSTRAP, patch: {operation: MERGE}}".into(), "applyTo", "MERGE on BOOTSTRAP needs Envoy"),
        ("{applyTo: CLUSTER, patch: {operation: ADD, value: {name: c}}}".into(), "patch.value", "needs Envoy"),
        (filter("v3.Wasm"), "value.name", "the filter f needs Envoy"),
        (filter("v3.LocalRateLimit, token_buckets: {}"), "token_buckets", "misspelt"),
        (filter("v3.LocalRateLimit, token_bucket: {max_tokens: -1}"), "max_tokens", "whole number"),
        (HEADER.replace("server", "Content-Length"), "responseHeadersToRemove[0]", "cannot be changed"),
        (HEADER.replace("patch:", "match: {proxy: {metadata: {A: b}}}, patch:"), "metadata", "workloadSelector"),
    ] {
        let compiled = envoy_filter("shop", &format!("{HEADER}, {patch}"));
        let [finding] = &compiled.findings[..] else { panic!("{patch}: {:?}", compiled.findings) };
        assert!(finding.field.starts_with("spec.configPatches[1].") && finding.field.ends_with(field), "{finding}");
        assert!(finding.reason.contains(reason), "{finding}");
        // Both inserted filters are guards, which leave a denial.
        let remaining = Vec::from_iter(patch.contains("HTTP_FILTER").then_some("shop"));
        assert_eq!((finding.kind, keys(&compiled)), (Kind::FullyInvalid, remaining));
    }
}

#[test]
fn a_rate_limit_with_a_field_that_would_do_nothing_is_refused() {
    for (spec, field) in [
        ("rules: []", "spec.rules"),
        ("failureMode: Closed, rules: [{name: a, requests: 1}]", "spec.failureMode"),
        ("rules: [{name: a, requests: 0}]", "rules[0].requests"),
        ("rules: [{name: a, requests: 1, period: 0s}]", "rules[0].period"),
        ("rules: [{name: a, requests: 1}, {name: a, requests: 2}]", "rules[1].name"),
        ("rules: [{name: a, requests: 1, match: {callers: [web]}}]", "match.callers"),
        ("rules: [{name: a, requests: 1, match: {path: {regex: '('}}}]", "path.regex"),
        ("direction: Outbound, rules: [{name: a, requests: 1, per: [Caller]}]", "rules[0].per"),
    ] {
        let yaml =
            format!("apiVersion: isthmus.dev/v1alpha1\nkind: RateLimit\nmetadata: {{name: a}}\nspec: {{{spec}}}");
        let errors = format!("{:?}", parse_documents("a.yaml", &yaml).remove(0).unwrap_err());
        assert!(errors.contains(field), "{errors}");
    }
}
