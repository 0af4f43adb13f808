//! Pure: checks the injection webhook, and finds pods whose sidecar is missing or outdated.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_inject::{Decision, Namespace, Values, decide, status::proxy_container};
use serde_json::{Value, json};

use super::{collect::InstalledMesh, finding::Finding};
use crate::kubernetes::{
    install::render::injection_values,
    json::{list_at, text_at},
};

/// The result of creating a test pod as a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum InjectionTest {
    /// The test was not run, because there is no injection webhook.
    #[default]
    NotRun,
    /// The pod has a sidecar.
    Injected,
    /// The pod has no sidecar.
    NotInjected,
    /// The API server rejected the pod with this message.
    Rejected(String),
}

pub fn findings(installed: &InstalledMesh) -> Vec<Finding> {
    let mut all = vec![];
    all.extend(webhook_finding(&installed.injection_test));
    match injection_values(&installed.config_map) {
        Err(error) => all.push(
            Finding::error("Configuration", format!("ConfigMap isthmus-system/isthmus, mesh.yaml: {error}"))
                .remedy("correct this value in the settings of the installation, and upgrade"),
        ),
        Ok(values) => all.extend(sidecar_findings(installed, &values)),
    }
    all
}

/// Returns true if a pod has terminated.
pub fn has_ended(pod: &Value) -> bool {
    ["Succeeded", "Failed"].contains(&text_at(pod, "/status/phase"))
}

/// Returns a pod for the injection test, and its namespace: one whose pods get sidecars, or `default` with a label on
/// the pod. Without a sidecar the pod meets every Pod Security Standard, so a violation comes from the sidecar.
pub fn test_pod(namespaces: &[Value]) -> (String, Value) {
    const ISTIO_LABEL: &str = "/metadata/labels/istio-injection";
    const ISTHMUS_LABEL: &str = "/metadata/labels/isthmus.dev~1inject";
    let is_injected = |namespace: &&Value| {
        text_at(namespace, ISTIO_LABEL) == "enabled" || text_at(namespace, ISTHMUS_LABEL) == "true"
    };
    let injected = namespaces.iter().find(is_injected).map(|namespace| text_at(namespace, "/metadata/name"));
    let labels = if injected.is_some() { json!({}) } else { json!({ "isthmus.dev/inject": "true" }) };
    let restricted = json!({
        "runAsNonRoot": true, "runAsUser": 1000, "allowPrivilegeEscalation": false,
        "capabilities": { "drop": ["ALL"] }, "seccompProfile": { "type": "RuntimeDefault" },
    });
    let namespace = injected.unwrap_or("default").to_owned();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "isthmus-check", "namespace": namespace, "labels": labels },
        "spec": { "containers": [{ "name": "app", "image": "isthmus.dev/never-run", "securityContext": restricted }] },
    });
    (namespace, pod)
}

/// Returns the image of a pod's sidecar, if it has one.
pub fn sidecar_image(pod: &Value) -> Option<&str> {
    let containers = list_at(pod, "/spec/initContainers").iter().chain(list_at(pod, "/spec/containers"));
    containers
        .into_iter()
        .find(|container| text_at(container, "/name") == proxy_container(pod))
        .map(|container| text_at(container, "/image"))
}

/// Returns the names of pods as control uses them: `name.namespace`.
pub fn pod_names(pods: &[Value]) -> BTreeSet<String> {
    let name = |pod: &Value| format!("{}.{}", text_at(pod, "/metadata/name"), text_at(pod, "/metadata/namespace"));
    pods.iter().map(name).collect()
}

fn webhook_finding(test: &InjectionTest) -> Option<Finding> {
    const SUBJECT: &str = "Injection";
    Some(match test {
        InjectionTest::NotRun => return None,
        InjectionTest::Injected => Finding::ok(SUBJECT, "a test pod got a sidecar (dry run)"),
        InjectionTest::NotInjected => Finding::error(SUBJECT, "a test pod got no sidecar (dry run)").remedy(
            "control does not answer the webhook: check its pods with `kubectl -n isthmus-system get pods`, and the \
             MutatingWebhookConfiguration isthmus-injection",
        ),
        InjectionTest::Rejected(reason) if reason.contains("PodSecurity") => Finding::warning(
            SUBJECT,
            format!("the Pod Security Standard of the namespace forbids sidecars: {reason}"),
        )
        .remedy("traffic capture needs NET_ADMIN: label the namespace pod-security.kubernetes.io/enforce=privileged"),
        InjectionTest::Rejected(reason) => Finding::error(
            SUBJECT,
            format!("pods with a sidecar cannot be created: {reason}"),
        )
        .remedy(
            "the API server must reach port 443 of Service isthmus-control: check control's pods and network policies",
        ),
    })
}

fn sidecar_findings(installed: &InstalledMesh, values: &Values) -> Vec<Finding> {
    let labels: BTreeMap<_, _> =
        installed.namespaces.iter().map(|one| (text_at(one, "/metadata/name"), labels(one))).collect();
    let no_labels = BTreeMap::new();
    let (mut missing, mut outdated) = (BTreeMap::<&str, Vec<&str>>::new(), BTreeMap::<&str, Vec<&str>>::new());
    let mut current = 0;
    for pod in installed.pods.iter().filter(|pod| !has_ended(pod)) {
        let (name, pod_name) = (text_at(pod, "/metadata/namespace"), text_at(pod, "/metadata/name"));
        let namespace = Namespace { name, labels: labels.get(name).unwrap_or(&no_labels) };
        match sidecar_image(pod) {
            Some(image) if image == values.image => current += 1,
            Some(_) => outdated.entry(name).or_default().push(pod_name),
            None if decide(pod, namespace, values) == Decision::Inject => {
                missing.entry(name).or_default().push(pod_name);
            }
            None => {}
        }
    }
    let restart = |namespace: &str| {
        format!("restart them with `kubectl -n {namespace} rollout restart deployment`, or delete the pods")
    };
    let mut findings: Vec<_> = missing
        .iter()
        .map(|(namespace, pods)| {
            let message = format!("missing in {}", pods.join(", "));
            Finding::warning(format!("Sidecars in {namespace}"), message).remedy(restart(namespace))
        })
        .collect();
    findings.extend(outdated.iter().map(|(namespace, pods)| {
        let message = format!("not of the current image {}: {}", values.image, pods.join(", "));
        Finding::note(format!("Sidecars in {namespace}"), message).remedy(restart(namespace))
    }));
    if findings.is_empty() {
        findings.push(Finding::ok("Sidecars", format!("{current} pods have a sidecar, none is missing or outdated")));
    }
    findings
}

fn labels(object: &Value) -> BTreeMap<String, String> {
    let labels = object.pointer("/metadata/labels").and_then(Value::as_object).into_iter().flatten();
    labels.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::check::finding::Severity;
    use isthmus_inject::names::PROXY_CONTAINER;

    fn namespace(name: &str, labels: Value) -> Value {
        json!({ "metadata": { "name": name, "labels": labels } })
    }

    #[test]
    fn test_pod_uses_an_injected_namespace_or_its_own_label() {
        let namespaces = [namespace("a", json!({})), namespace("b", json!({ "istio-injection": "enabled" }))];
        let (name, pod) = test_pod(&namespaces);
        assert_eq!((name.as_str(), pod["metadata"]["labels"].clone()), ("b", json!({})));
        let (name, pod) = test_pod(&namespaces[..1]);
        assert_eq!(
            (name.as_str(), pod["metadata"]["labels"]["isthmus.dev/inject"].as_str()),
            ("default", Some("true"))
        );
        let values = Values::new("mesh.local".parse().unwrap(), "east".parse().unwrap());
        let default = Namespace { name: "default", labels: &BTreeMap::new() };
        assert_eq!(decide(&pod, default, &values), Decision::Inject);
    }

    #[test]
    fn missing_and_outdated_sidecars_are_reported_by_namespace() {
        let values = Values::new("mesh.local".parse().unwrap(), "east".parse().unwrap());
        let pod = |name: &str, image: Option<&str>| {
            let sidecars: Vec<_> =
                image.into_iter().map(|image| json!({ "name": PROXY_CONTAINER, "image": image })).collect();
            json!({ "metadata": { "name": name, "namespace": "b" }, "spec": { "initContainers": sidecars, "containers": [] } })
        };
        let check = |pods: Vec<Value>| {
            let namespaces = vec![namespace("b", json!({ "istio-injection": "enabled" }))];
            sidecar_findings(&InstalledMesh { pods, namespaces, ..InstalledMesh::default() }, &values)
        };
        assert_eq!(check(vec![pod("x", Some(&values.image))])[0].severity, Severity::Ok);
        let missing = check(vec![pod("x", None), pod("y", None)]);
        assert_eq!((missing.len(), missing[0].severity), (1, Severity::Warning));
        assert_eq!(missing[0].message, "missing in x, y");
        assert_eq!(check(vec![pod("x", Some("old:1"))])[0].severity, Severity::Note);
        let mut ended = pod("x", None);
        ended["status"] = json!({ "phase": "Succeeded" });
        assert_eq!(check(vec![ended])[0].severity, Severity::Ok);
    }

    #[test]
    fn webhook_failures_are_distinguished_from_pod_security() {
        let severity = |test: InjectionTest| webhook_finding(&test).unwrap().severity;
        assert_eq!(severity(InjectionTest::Injected), Severity::Ok);
        assert_eq!(severity(InjectionTest::NotInjected), Severity::Error);
        assert_eq!(severity(InjectionTest::Rejected("violates PodSecurity \"baseline\"".into())), Severity::Warning);
        assert_eq!(severity(InjectionTest::Rejected("failed calling webhook".into())), Severity::Error);
        assert_eq!(webhook_finding(&InjectionTest::NotRun), None);
    }
}
