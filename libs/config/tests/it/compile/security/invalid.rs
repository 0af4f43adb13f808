//! A policy that cannot be used denies what it selects, and no more than can be told from its text.

use std::sync::Arc;

use isthmus_config::resource::{Object, recover_policies};
use isthmus_mesh::model::security::authorization::AuthorizationPolicy;
use proptest::prelude::*;

use super::*;

const POLICY: &str = "apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: a
  namespace: bookinfo
spec:
  selector:
    matchLabels:
      app: details
  action: DENY
  rules:
  - to:
    - operation: {paths: ['/admin']}
";

fn recovered(text: &str) -> Compiled {
    let mut cluster = Cluster::new("east", &[DETAILS], &["a"]);
    cluster.files.insert("f".into(), Arc::new(recover_policies(text).into_iter().map(Arc::new).collect()));
    cluster.compile()
}

/// Returns whether all calls are denied to details, to its neighbour, and to its namesake in another namespace.
fn denials(compiled: &Compiled) -> [bool; 3] {
    let denial = AuthorizationPolicy::deny_all("bookinfo", "a");
    ["bookinfo app=details", "bookinfo app=other", "default app=details"]
        .map(|workload| applied(compiled, workload).authorization(Some(9080)).any(|policy| *policy == denial))
}

#[test]
fn an_invalid_policy_denies_its_workloads_or_without_a_readable_selector_its_namespace() {
    let selector = "selector:\n    matchLabels:\n      app: details";
    for (from, to, denies_namespace) in [
        ("DENY", "DANY", false),
        ("paths", "path", false),
        ("['/admin']", "['/admin]", false),
        ("  action", "\taction", false),
        ("istio.io", "isito.io", false),
        ("Authorization", "Authorisation", false),
        ("AuthorizationPolicy", "PeerAuthentication", false),
        ("AuthorizationPolicy", "RequestAuthentication", false),
        ("namespace:", "namespce:", false),
        ("namespace: ", "namespace: [", false),
        ("selector", "workloadSelector", false),
        ("matchLabels", "labels", false),
        (selector, "targetRefs: [{group: v1, kind: Service, name: details}]", false),
        (selector, "targetRefs: [{kind: Deployment, name: details}]", true),
        ("details", "det*", true),
        ("details", "[details", true),
    ] {
        let compiled = recovered(&POLICY.replace(from, to));
        assert_eq!(denials(&compiled), [true, denies_namespace, false], "{to}");
        assert_eq!(finding_fields(&compiled), [(Kind::DeniesAll, "spec")], "{to}");
    }
}

#[test]
fn policies_are_found_without_a_separator_and_in_a_damaged_list() {
    let second = POLICY.replace("name: a", "name: b");
    let item = |text: &str| format!("- {}\n", text.trim_end().replace('\n', "\n  "));
    let list = format!("apiVersion: v1\nitems:\n{}{}kind: List\n", item(&POLICY.replace("DENY", "[")), item(&second));
    for text in [format!("{DETAILS}{POLICY}{second}"), list] {
        let compiled = recovered(&text);
        assert_eq!(["bookinfo app=details", "bookinfo app=b"].map(|one| names(&compiled, one, None)), ["a b", ""]);
    }
}

#[test]
fn an_invalid_dry_run_and_other_invalid_kinds_deny_nothing() {
    let dry_run = with_metadata(&POLICY.replace("DENY", "DANY"), "annotations: {istio.io/dry-run: 'true'}");
    assert_eq!(denials(&recovered(&dry_run)), [false; 3]);
    let embedded = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: [\ndata: |\n  {}", POLICY.replace('\n', "\n  "));
    assert_eq!(recover_policies(&embedded), []);
    assert_eq!(recover_policies("# kind: AuthorizationPolicy\n{kind: Service"), []);
}

#[test]
fn a_policy_beyond_the_size_limit_denies_what_it_selects() {
    let large = POLICY.replace("'/admin'", &format!("/{},", "a".repeat(1000)).repeat(100));
    let mut cluster = Cluster::new("east", &[&large], &["a"]);
    assert_eq!(denials(&cluster.compile()), [false; 3]);
    let copy = |index: usize| {
        let mut object = Object::clone(&cluster.files["00.yaml"][0]);
        object.metadata.name = index.to_string();
        Arc::new(object)
    };
    let earlier = (0..64).map(copy).collect();
    cluster.files.insert("earlier".into(), Arc::new(earlier));
    let compiled = cluster.compile();
    assert_eq!(denials(&compiled), [true, false, false]);
    assert!(compiled.findings[0].reason.contains("exceed 6 MiB"), "{:?}", compiled.findings);
}

proptest! {
    #[test]
    fn whatever_its_rules_are_a_policy_applies_to_its_workloads(rules in "(to|é|&a |\\*a|: |- |\n  |[\\[\\]{},'\t\r]){0,20}") {
        prop_assert_eq!(names(&recovered(&format!("{POLICY}  - {rules}")), "bookinfo app=details", None), "a");
    }
}
