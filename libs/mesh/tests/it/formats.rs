//! Resources for proxies are JSON that other releases write and read.
//!
//! Each golden file has every variant with every field. The test parses and serializes it, and fails if a key or a variant
//! was renamed or removed. Many types reject unknown keys, so other releases would reject a renamed one.
//!
//! `crds.txt` has the fields of the custom resources. [`crds.rs`](crds) only compares schema and types, which could change
//! together.

use std::{collections::BTreeSet, path::Path};

use isthmus_mesh::model::Resource;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// The definitions that the chart brings by default, in `deploy/crds`.
const DEFINITIONS: [&str; 5] = [
    "isthmus.dev_failoverpolicies.yaml",
    "isthmus.dev_meshclusters.yaml",
    "isthmus.dev_ratelimits.yaml",
    "multicluster.x-k8s.io_serviceexports.yaml",
    "multicluster.x-k8s.io_serviceimports.yaml",
];

/// Checks that each value of a golden file is unchanged after parsing it as a `T` and serializing it.
fn unchanged<T: DeserializeOwned + Serialize>(file: &str, text: &str) {
    for golden in serde_json::from_str::<Vec<Value>>(text).unwrap() {
        let remedy = "give the renamed item its old name there: #[serde(rename = ...)]";
        let read = serde_json::from_value::<T>(golden.clone());
        let read = read.unwrap_or_else(|error| panic!("{file}: {golden} cannot be parsed: {error}; {remedy}"));
        let written = serde_json::to_value(read).unwrap();
        assert_eq!(written, golden, "{file}: the golden value (right) is serialized differently (left); {remedy}");
    }
}

#[test]
fn compiled_resources_keep_their_json_format() {
    unchanged::<Resource>("resources.json", include_str!("../formats/resources.json"));
}

/// Adds a line for each field of a schema: its path, type and valid values.
fn fields(path: &str, schema: &Value, lines: &mut Vec<String>) {
    let kind = schema["type"].as_str().unwrap_or("any");
    let choices = schema.get("enum").map(|choices| format!(" {choices}")).unwrap_or_default();
    lines.push(format!("{path} {kind}{choices}"));
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        fields(&format!("{path}.{name}"), inner, lines);
    }
    for (key, mark) in [("items", "[]"), ("additionalProperties", "{}")] {
        if schema[key].is_object() {
            fields(&format!("{path}{mark}"), &schema[key], lines);
        }
    }
}

#[test]
fn custom_resources_keep_their_names_and_fields() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/crds");
    let mut lines = vec![];
    for definition in DEFINITIONS {
        let text = std::fs::read_to_string(folder.join(definition)).unwrap();
        let spec = serde_saphyr::from_str::<Value>(&text).unwrap()["spec"].take();
        for version in spec["versions"].as_array().unwrap() {
            let kind = format!("{}/{} {}", spec["group"], version["name"], spec["names"]).replace('"', "");
            lines.push(format!("{kind} {}", spec["scope"]));
            fields(spec["names"]["kind"].as_str().unwrap(), &version["schema"]["openAPIV3Schema"], &mut lines);
        }
    }
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats/crds.txt");
    if std::env::var_os("ISTHMUS_GOLDEN").is_some() {
        std::fs::write(golden, lines.join("\n") + "\n").unwrap();
        return;
    }
    let golden = std::fs::read_to_string(golden).unwrap();
    let (known, now): (BTreeSet<_>, BTreeSet<_>) =
        (golden.lines().collect(), lines.iter().map(String::as_str).collect());
    assert!(
        known == now,
        "objects in clusters have fields that are gone or changed: {:#?}\nnew here: {:#?}\nA field keeps its name; one that is \
         new on purpose is written down with: ISTHMUS_GOLDEN=write cargo test -p isthmus-mesh --test it formats::",
        known.difference(&now).collect::<Vec<_>>(),
        now.difference(&known).collect::<Vec<_>>()
    );
}
