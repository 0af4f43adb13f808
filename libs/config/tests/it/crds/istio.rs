//! Compares the CRDs of Istio's kinds with the parser, which names the fields and values that it takes when it is given
//! an unknown one.

use std::collections::BTreeSet;

use isthmus_config::resource::read_documents;
use serde_json::json;

use super::schema::{Crd, Node, deploy};

const UNKNOWN: &str = "zzzzzzzz";
/// The fields in which the two differ on purpose.
const EXCEPTIONS: [&str; 5] = [
    // Core reads it as `mirrorPercent`.
    "spec.http[].mirror_percent",
    // Core shares types between the sorts of routes, and refuses these when it validates them.
    "spec.tcp[].match[].sniHosts",
    "spec.tcp[].route[].headers",
    "spec.tls[].match[].sourceSubnet",
    "spec.tls[].route[].headers",
];

/// Returns what the parser takes at a node. `None` if it takes anything, as it does below an unsupported field.
fn accepted(crd: &Crd, node: &Node) -> Option<BTreeSet<String>> {
    let probe = if node.choices().is_empty() { json!({UNKNOWN: 1}) } else { json!(UNKNOWN) };
    let text = crd.only(node, probe).to_string();
    let mut errors = read_documents("", &text, "default").flat_map(|document| document.errors);
    let error = errors.find(|error| error.reason.contains(UNKNOWN))?;
    Some(error.reason.split_once("valid here: ")?.1.split(", ").map(String::from).collect())
}

#[test]
fn crds_of_istio_have_exactly_the_fields_and_values_that_core_reads() {
    let (mut differences, mut compared) = (vec![], 0);
    for file in std::fs::read_dir(deploy().join("crds/istio")).unwrap() {
        let crd = Crd::read(&format!("istio/{}", file.unwrap().file_name().display()));
        for node in crd.nodes() {
            let Some((path, in_schema)) = node.members() else { continue };
            let Some(in_core) = accepted(&crd, &node) else {
                assert_ne!(path, "spec", "{}: core takes any field", crd.file);
                continue;
            };
            compared += 1;
            differences.extend(in_schema.difference(&in_core).map(|name| format!("core lacks {path}.{name}")));
            differences.extend(in_core.difference(&in_schema).map(|name| format!("{} lacks {path}.{name}", crd.file)));
        }
    }
    differences.retain(|difference| !EXCEPTIONS.iter().any(|field| difference.ends_with(field)));
    assert!(differences.is_empty(), "{differences:#?}");
    assert!(compared > 100, "{compared}");
}
