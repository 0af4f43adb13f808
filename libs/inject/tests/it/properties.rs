//! Properties of injection. For every pod: nothing is lost, nothing is added twice, and everything can be removed. For
//! every other document: there is a result and no panic.

mod pods;

use std::collections::BTreeMap;

use isthmus_inject::{
    Namespace, Values, decide, inject, manifest,
    names::{CAPTURE_CONTAINER, INJECTED_LABEL, PROXY_CONTAINER, STATUS},
    patch, remove,
};
use pods::{anything, pod};
use proptest::{collection::vec, prelude::*, sample};
use serde_json::{Map, Value, json};

fn values() -> Values {
    Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap())
}

/// Returns the first value of `before` that `after` does not have, except in rewritten probes.
fn first_missing(path: &str, before: &Value, after: &Value) -> Option<String> {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => before.iter().find_map(|(key, value)| {
            let path = format!("{path}.{key}");
            let is_rewritten = path.contains("Probe.")
                && after.get("httpGet").is_some_and(|get| get.to_string().contains("/app-health/"));
            if is_rewritten && ["httpGet", "tcpSocket", "grpc"].contains(&key.as_str()) {
                return None;
            }
            after.get(key).map_or(Some(path.clone()), |after| first_missing(&path, value, after))
        }),
        // The pod's own items stay in order, with the added ones among them.
        (Value::Array(before), Value::Array(after)) => {
            let is_added = |item: &Value| item["name"].to_string().contains("isthmus-");
            let original: Vec<_> = after.iter().filter(|item| !is_added(item)).collect();
            let pairs = before.iter().zip(&original).enumerate();
            let inside =
                pairs.map(|(index, (before, after))| first_missing(&format!("{path}[{index}]"), before, after));
            inside.flatten().next().or_else(|| (original.len() != before.len()).then(|| path.to_owned()))
        }
        _ => (before != after).then(|| path.to_owned()),
    }
}

/// Returns the pod as an older release would have injected it: with other containers and images, and its version in the
/// status. It also gave pods without an `fsGroup` the sidecar's.
fn by_older_release(injected: &Value) -> Value {
    let mut pod = injected.clone();
    let mut status: Value = serde_json::from_str(pod["metadata"]["annotations"][STATUS].as_str().unwrap()).unwrap();
    status["version"] = "0.0.1".into();
    status["containers"] = json!([PROXY_CONTAINER, CAPTURE_CONTAINER, "isthmus-relic"]);
    status["volumes"].as_array_mut().unwrap().push("isthmus-attic".into());
    if pod["spec"]["securityContext"]["fsGroup"].is_null() {
        status["fsGroup"] = true.into();
        if pod["spec"]["securityContext"].is_null() {
            status["made"].as_array_mut().unwrap().push("spec.securityContext".into());
        }
        pod["spec"]["securityContext"]["fsGroup"] = 1337.into();
    }
    pod["metadata"]["annotations"][STATUS] = status.to_string().into();
    pod["metadata"]["labels"][INJECTED_LABEL] = "0.0.1".into();
    let containers = pod["spec"]["initContainers"].as_array_mut().unwrap();
    containers
        .iter_mut()
        .filter(|container| container["name"] == PROXY_CONTAINER)
        .for_each(|proxy| proxy["image"] = "old:1".into());
    containers.push(json!({ "name": "isthmus-relic" }));
    pod["spec"]["volumes"].as_array_mut().unwrap().insert(0, json!({ "name": "isthmus-attic" }));
    pod
}

/// Returns the JSON pointers of all values in a document.
fn pointers(document: &Value) -> Vec<String> {
    fn walk(at: &str, value: &Value, into: &mut Vec<String>) {
        into.push(at.to_owned());
        let escaped = |key: &str| key.replace('~', "~0").replace('/', "~1");
        match value {
            Value::Object(fields) => {
                fields.iter().for_each(|(key, value)| walk(&format!("{at}/{}", escaped(key)), value, into));
            }
            Value::Array(items) => {
                items.iter().enumerate().for_each(|(index, item)| walk(&format!("{at}/{index}"), item, into));
            }
            _ => {}
        }
    }
    let mut all = vec![];
    walk("", document, &mut all);
    all
}

fn check_result(document: &Value) -> Result<(), TestCaseError> {
    let labels = BTreeMap::from([("istio-injection".to_owned(), "enabled".to_owned())]);
    let _ = decide(document, Namespace { name: "shop", labels: &labels }, &values());
    match inject(document, &values()) {
        Ok(injected) => {
            let mut patched = document.clone();
            json_patch::patch(&mut patched, &patch(document, &injected.pod)).unwrap();
            prop_assert_eq!(patched, injected.pod);
        }
        Err(error) => prop_assert!(!error.to_string().is_empty()),
    }
    Ok(())
}

/// Texts that a YAML parser may read as another type.
const WORDS: &[&str] = &[
    "no",
    "Yes",
    "y",
    "on",
    "~",
    "null",
    "",
    " ",
    "012",
    "0o12",
    "0x1F",
    "1_000",
    "1.20",
    "1e3",
    ".inf",
    ".nan",
    "+1",
    "-",
    "---",
    "--- #",
    "- a",
    "a: b",
    "# a",
    "!a",
    "&a",
    "*a",
    "%a",
    "@a",
    "`a",
    "{a",
    "[a",
    "|",
    ">",
    "?",
    ":",
    "=",
    "<<",
    "12:30",
    "2026-11-27",
    "true",
    "TRUE",
    "\t",
    "a\tb",
    "a\r\nb",
    "\u{85}",
    "\u{2028}",
    "é\u{1F600}",
    "'",
    "\"",
    "\\",
    "a #b",
    "$(A)",
];

proptest! {
    #[test]
    fn injection_keeps_the_pod_and_can_be_undone(pod in pod()) {
        let injected = inject(&pod, &values()).unwrap().pod;
        prop_assert_eq!(first_missing("pod", &pod, &injected), None);
        prop_assert_eq!(remove(&injected).unwrap(), pod);
    }

    #[test]
    fn a_pod_keeps_its_security_context_and_so_its_files_their_group(pod in pod()) {
        let injected = inject(&pod, &values()).unwrap().pod;
        prop_assert_eq!(injected["spec"].get("securityContext"), pod["spec"].get("securityContext"));
    }

    #[test]
    fn a_pod_is_injected_once_however_often(pod in pod()) {
        let once = inject(&pod, &values()).unwrap();
        let twice = inject(&once.pod, &values()).unwrap();
        prop_assert_eq!(once.pod.to_string(), twice.pod.to_string());
        prop_assert_eq!(once.warnings, twice.warnings);
    }

    #[test]
    fn an_older_injection_is_brought_up_to_date(pod in pod()) {
        let injected = inject(&pod, &values()).unwrap().pod;
        let updated = inject(&by_older_release(&injected), &values()).unwrap().pod;
        prop_assert_eq!(updated, injected);
    }

    #[test]
    fn the_patch_turns_one_document_into_the_other(before in pod(), after in pod()) {
        for after in [after, inject(&before, &values()).unwrap().pod] {
            let mut patched = before.clone();
            json_patch::patch(&mut patched, &patch(&before, &after)).unwrap();
            prop_assert_eq!(patched, after);
        }
    }

    #[test]
    fn a_pod_with_arbitrary_values_is_injected_or_refused(
        pod in pod(), injected: bool, at in any::<sample::Index>(), wrong in anything()
    ) {
        let mut pod = if injected { inject(&pod, &values()).unwrap().pod } else { pod };
        let place = pointers(&pod).swap_remove(at.index(pointers(&pod).len()));
        *pod.pointer_mut(&place).unwrap() = wrong;
        check_result(&pod)?;
    }

    #[test]
    fn written_yaml_parses_to_the_same_value(
        pod in pod(), text in "\\PC{0,12}", lines in vec("[ -~]{0,6}", 0..4), number in any::<f64>(), word in sample::select(WORDS)
    ) {
        let mut pod = inject(&pod, &values()).unwrap().pod;
        pod["spec"]["x"] = json!({ "text": text, "lines": lines.join("\n"), "last": lines.join("\n") + "\n", "word": word });
        if number.is_finite() {
            pod["spec"]["y"] = json!([number, word, { (word): text }]);
        }
        let written = serde_saphyr::to_string(&pod).unwrap();
        let read = manifest::documents(&written).unwrap();
        prop_assert_eq!(&read[0].value, &pod, "{}", written);
    }

    #[test]
    fn any_document_at_all_gets_an_answer(document in anything()) {
        check_result(&document)?;
        check_result(&json!({ "metadata": document, "spec": document }))?;
    }
}

#[test]
fn later_changes_by_others_stay_until_the_values_change() {
    let pod = json!({ "spec": { "initContainers": [{ "name": "wait" }], "containers": [{ "name": "app" }] } });
    let mut injected = inject(&pod, &values()).unwrap().pod;
    // The changes of a limit range, of the service account's token, and of a later webhook.
    injected["spec"]["initContainers"][1]["resources"]["limits"]["cpu"] = "1".into();
    let token = json!({ "name": "kube-api-access", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount" });
    injected["spec"]["initContainers"][1]["volumeMounts"].as_array_mut().unwrap().push(token);
    injected["spec"]["volumes"].as_array_mut().unwrap().insert(0, json!({ "name": "kube-api-access" }));
    injected["spec"]["initContainers"].as_array_mut().unwrap().push(json!({ "name": "late" }));
    assert_eq!(inject(&injected, &values()).unwrap().pod, injected);
    let names = |pod: &Value| -> Vec<String> {
        let containers = pod["spec"]["initContainers"].as_array().unwrap();
        containers.iter().map(|container| container["name"].as_str().unwrap().to_owned()).collect()
    };
    let mut with_new_first = injected.clone();
    with_new_first["spec"]["initContainers"].as_array_mut().unwrap().insert(0, json!({ "name": "first" }));
    let injected_again = inject(&with_new_first, &values()).unwrap().pod;
    assert_eq!(names(&injected_again), [CAPTURE_CONTAINER, PROXY_CONTAINER, "first", "wait", "late"]);
    let mut other_values = values();
    other_values.control_address = "elsewhere:15012".into();
    let changed = inject(&injected, &other_values).unwrap().pod;
    assert!(changed.to_string().contains("elsewhere:15012"));
    assert_eq!(names(&changed), names(&injected));
}

#[test]
fn a_forged_status_removes_only_items_with_the_reserved_prefix() {
    let status = json!({ "version": "1", "digest": "", "containers": ["app"], "volumes": ["data"], "made": ["spec.volumes", "spec"] });
    let pod = json!({
        "metadata": { "annotations": { STATUS: status.to_string() } },
        "spec": { "initContainers": [{ "name": "app" }], "volumes": [{ "name": "data" }] },
    });
    let removed = remove(&pod).unwrap();
    assert_eq!(removed["spec"], pod["spec"]);
    let mut damaged = pod;
    damaged["metadata"]["annotations"] = Map::from_iter([(STATUS.to_owned(), json!("{}"))]).into();
    let error = inject(&damaged, &values()).unwrap_err().to_string();
    assert!(error.contains(STATUS) && error.contains("version"), "{error}");
}
