//! Tests of `isthmus install`, `upgrade`, `uninstall` and `check` in a real cluster without a mesh:
//! `ISTHMUS_KUBECONFIG=… cargo test -p isthmus --test it install:: -- --ignored`. The cluster needs an API server and
//! controllers, but no nodes.

use std::process::{Command, Output};

use serde_json::Value;

fn kubeconfig() -> std::ffi::OsString {
    std::env::var_os("ISTHMUS_KUBECONFIG").expect("ISTHMUS_KUBECONFIG names a cluster for tests")
}

fn isthmus(arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_isthmus"));
    command.arg("--kubeconfig").arg(kubeconfig()).args(arguments.split_whitespace()).output().unwrap()
}

/// Runs a command that must succeed, and returns its steps: outcome and object.
fn run_steps(arguments: &str) -> Vec<(String, String)> {
    let output = isthmus(&format!("{arguments} -o json"));
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    let text = |step: &Value, key: &str| step[key].as_str().unwrap().to_owned();
    let parse =
        |line: &str| serde_json::from_str::<Value>(line).map(|step| (text(&step, "outcome"), text(&step, "thing")));
    lines.lines().map(|line| parse(line).unwrap()).collect()
}

fn run_failing(arguments: &str) -> String {
    let output = isthmus(arguments);
    assert!(!output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8(output.stderr).unwrap()
}

/// Returns the names of all objects of the mesh that kubectl finds.
fn remaining_objects() -> String {
    let mut command = Command::new(std::env::var("KUBECTL").unwrap_or_else(|_| "kubectl".into()));
    command.arg("--kubeconfig").arg(kubeconfig());
    command.args(["get", "-A", "-o", "name", "-l", "app.kubernetes.io/part-of=isthmus"]);
    command.arg(
        "namespaces,customresourcedefinitions,clusterroles,clusterrolebindings,roles,rolebindings,deployments,statefulsets,\
         services,configmaps,secrets,serviceaccounts,poddisruptionbudgets,persistentvolumeclaims,\
         mutatingwebhookconfigurations,validatingwebhookconfigurations,validatingadmissionpolicies",
    );
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Removes the mesh at the end of a test, also if it fails.
struct UninstallOnDrop;

impl Drop for UninstallOnDrop {
    fn drop(&mut self) {
        isthmus("uninstall --yes");
    }
}

#[test]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
fn mesh_is_installed_upgraded_and_uninstalled_without_leftovers() {
    assert_eq!(remaining_objects(), "", "the cluster is not empty");
    let planned = run_steps("install --cluster us-test --dry-run");
    assert_eq!(remaining_objects(), "", "a dry run left something");

    let _uninstall = UninstallOnDrop;
    let installed = run_steps("install --cluster us-test --no-wait");
    assert_eq!(installed, planned);
    assert!(installed.iter().all(|(outcome, _)| outcome == "created"), "{installed:?}");
    assert!(run_steps("install --cluster us-test --no-wait").iter().all(|(outcome, _)| outcome == "unchanged"));
    assert!(run_failing("install --cluster us-other --no-wait").contains("this is cluster us-test"));
    let resized = run_steps("upgrade --no-wait --set federation.persistence.size=2Gi");
    assert!(resized.contains(&("replaced".into(), "StatefulSet isthmus-system/isthmus-federation".into())));

    let changed = run_steps("upgrade --no-wait --set gateway.exposure=DialOut");
    let deleted: Vec<_> = changed.iter().filter(|(outcome, _)| outcome == "deleted").collect();
    assert!(
        matches!(deleted[..], [(_, thing)] if thing.starts_with("Service isthmus-system/isthmus-gateway")),
        "{deleted:?}"
    );
    let again = run_steps("upgrade --no-wait");
    assert!(again[1..].iter().all(|(outcome, _)| outcome == "unchanged"), "an upgrade keeps settings: {again:?}");

    let removed = run_steps("uninstall --yes");
    let first = removed.iter().position(|(_, thing)| thing.contains("WebhookConfiguration"));
    assert_eq!(first, Some(0), "webhooks are deleted first: {removed:?}");
    assert_eq!(remaining_objects(), "");
    assert_eq!(run_steps("uninstall --yes")[0].0, "nothing");
}

#[test]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
fn check_has_a_remedy_for_every_error() {
    let output = isthmus("check -o json");
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    assert!(
        findings.iter().any(|finding| finding["what"] == "Kubernetes" && finding["severity"] == "ok"),
        "{findings:?}"
    );
    let is_error = |finding: &&Value| finding["severity"] == "error";
    assert_eq!(output.status.success(), !findings.iter().any(|finding| is_error(&finding)));
    assert!(findings.iter().filter(is_error).all(|finding| finding["remedy"].is_string()), "{findings:?}");
}
