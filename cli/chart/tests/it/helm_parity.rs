//! Tests that this crate and Helm make the same objects of the same values, and refuse the same values:
//! `HELM=helm cargo test -p isthmus-chart -- --ignored`.

use std::{path::PathBuf, process::Command};

use isthmus_chart::{Error, ValuesFile, render, settings, values};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{CHART, cases::cases};

fn write(directory: &TempDir, texts: &[&str]) -> Vec<PathBuf> {
    let mut paths = vec![];
    for (index, text) in texts.iter().enumerate() {
        paths.push(directory.path().join(format!("{index}.yaml")));
        std::fs::write(&paths[index], text).unwrap();
    }
    paths
}

fn by_helm(files: &[PathBuf]) -> Result<Vec<Value>, String> {
    let mut command = Command::new(std::env::var("HELM").expect("the variable HELM has the path of helm"));
    command.args(["template", "isthmus", CHART, "--no-hooks", "-n", "isthmus-system", "--set", "cluster.name=us-east"]);
    for file in files {
        command.arg("--values").arg(file);
    }
    let output = command.output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr).unwrap());
    }
    let options = serde_saphyr::options! { duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins };
    Ok(serde_saphyr::from_multiple_with_options(&String::from_utf8(output.stdout).unwrap(), options).unwrap())
}

/// Takes the way of an installation, on which files become settings.
fn by_crate(files: &[PathBuf]) -> Result<Vec<Value>, Error> {
    let mut given = settings::to_values(&ValuesFile::read(files)?.over(&[]));
    values::merge(&mut given, &json!({ "cluster": { "name": "us-east" } }));
    render(&given)
}

fn assert_same_objects(texts: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    let files = write(&directory, texts);
    let rendered = by_crate(&files).unwrap();
    let expected = by_helm(&files).unwrap();
    assert_eq!(rendered.len(), expected.len(), "{texts:?}");
    for (rendered, expected) in rendered.iter().zip(&expected) {
        assert_eq!(rendered.to_string(), expected.to_string(), "{texts:?}");
    }
}

#[test]
#[ignore = "needs Helm in the variable HELM; use .ci/run chart"]
fn settings_render_as_the_helm_chart_does() {
    for case in cases() {
        assert_same_objects(&[&settings::to_values(&case).to_string()]);
    }
}

#[test]
#[ignore = "needs Helm in the variable HELM; use .ci/run chart"]
fn files_are_merged_as_helm_does() {
    assert_same_objects(&[
        "gateway: {transit: yes, replicas: 010, podLabels: {a: '1', b: 'no'}, tolerations: [{key: a}]}",
        "\u{feff}gateway:\r\n  podLabels: {a: '2'}\r\n  tolerations: [{key: b}]\r\n",
        "# Only a comment.",
    ]);
    assert_same_objects(&["gateway: {replicas: null, resources: {limits: null, requests: {cpu: 0.5}}}"]);
    assert_same_objects(&[r#"control: {priorityClassName: "1", podAnnotations: {a: "x: <y>\n---\n{{ ü }} # \"\\"}}"#]);
    assert_same_objects(&["control: {podAnnotations: {prometheus.io/scrape: 'false'}}"]);
}

#[test]
#[ignore = "needs Helm in the variable HELM; use .ci/run chart"]
fn values_that_helm_refuses_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    for (text, name) in [
        ("gateway: {replica: 1}", "replica"),
        ("gateway: {replicas: '1'}", "replicas"),
        ("gateway: {service: {nodePort: 70000}}", "nodePort"),
        ("gateway: {addresses: [{host: a, transports: [tcp, tcp]}]}", "transports"),
        ("ingress: {service: {ports: []}}", "ports"),
        ("ingress: {dns: {ttl: 0s}}", "ttl"),
        ("ingress: {dns: {ttl: 3601s}}", "ttl"),
        ("ingress: {enabled: true, dns: {zone: 'a..b'}}", "is not a name in DNS"),
        ("rbac: {gatewayNamespaces: ['*', a]}", "gatewayNamespaces"),
        ("federation: {timing: {heartbeat: 9000}}", "heartbeat must be below"),
    ] {
        let files = write(&directory, &[text]);
        for error in [by_helm(&files).unwrap_err(), by_crate(&files).unwrap_err().to_string()] {
            assert!(error.contains(name), "{text}: {error}");
        }
    }
}
