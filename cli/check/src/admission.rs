//! Pure: finds the namespaces that refuse pods with a sidecar, by Pod Security, a quota, a LimitRange or anything else.
//!
//! The API server's answer to the test pod decides. It names only the first reason, and is missing before the
//! installation, so the namespace's objects are also held against the pod that the injector returns.

mod resources;

use std::collections::BTreeMap;

use isthmus_access::{
    node_agents::has_gate,
    pods::{sidecar, sidecar_image},
};
use isthmus_inject::{
    Values, inject,
    names::{CAPTURE_CONTAINER, WAIT_CONTAINER},
};
use isthmus_output::list::join_some;
use k8s_openapi::api::core::v1::Container;
use serde_json::{Value, json};

use super::{
    finding::{Finding, Severity},
    objects::{label_of, list, read, read_all, spec_of},
    scope::{ScopedNamespace, by_namespace},
    test_pod::{self, Outcome},
};

const SUBJECT: &str = "Admission";

/// What admits pods. A list is `None` if it could not be read.
#[derive(Debug, Default)]
pub struct Admission {
    /// The ResourceQuotas of all namespaces.
    pub quotas: Option<Vec<Value>>,
    /// The LimitRanges of all namespaces.
    pub limit_ranges: Option<Vec<Value>>,
    /// The outcomes of the test pods, by namespace.
    pub tests: BTreeMap<String, Outcome>,
}

/// Checks the namespaces with sidecars.
pub fn findings(admission: &Admission, namespaces: &[ScopedNamespace<'_>], values: &Values) -> Vec<Finding> {
    // The settings of a pod are all that can make an injection fail, and the test pod has none.
    let Ok(injected) = inject(&test_pod::manifest("", &json!({}), &[]), values) else { return vec![] };
    let quotas = by_namespace(admission.quotas.iter().flatten());
    let limit_ranges = by_namespace(admission.limit_ranges.iter().flatten());
    let meshed: Vec<_> = namespaces.iter().filter(|namespace| namespace.is_meshed()).collect();
    let mut findings = vec![];
    for namespace in &meshed {
        let limits = resources::Limits {
            quotas: read_all(quotas.get(namespace.name).into_iter().flatten().copied()),
            ranges: read_all(limit_ranges.get(namespace.name).into_iter().flatten().copied()),
        };
        findings.extend(namespace_findings(namespace, &limits, admission.tests.get(namespace.name), &injected.pod));
    }
    let is_admitted = |name: &str| matches!(admission.tests.get(name), Some(Outcome::Injected(_)));
    if findings.is_empty() && !meshed.is_empty() && meshed.iter().all(|namespace| is_admitted(namespace.name)) {
        findings.push(Finding::ok(SUBJECT, format!("all {} namespaces with sidecars admit them", meshed.len())));
    }
    findings.extend(untested_finding(&admission.tests));
    findings
}

fn namespace_findings(
    namespace: &ScopedNamespace<'_>,
    limits: &resources::Limits,
    test: Option<&Outcome>,
    expected: &Value,
) -> Vec<Finding> {
    let pod = if let Some(Outcome::Injected(pod)) = test { pod } else { expected };
    let Some(sidecar) = sidecar(pod).map(read) else { return vec![] };
    let refusal = if let Some(Outcome::Refused(reason)) = test { reason.as_str() } else { "" };
    let mut findings = vec![];
    let mut violates_pod_security = false;
    if !matches!(test, Some(Outcome::Injected(_))) {
        findings.extend(pod_security_finding(namespace, pod, refusal));
        violates_pod_security = !findings.is_empty();
        findings.extend(limits.violations(namespace.name, &sidecar));
    }
    let waiting = namespace.meshed_pods.iter().filter(|pod| sidecar_image(pod).is_none()).count();
    let shortages = limits.shortages(namespace.name, &sidecar, waiting);
    let is_explained = violates_pod_security
        || findings.iter().any(|finding| finding.severity == Severity::Error)
        || (refusal.contains("exceeded quota") && !shortages.is_empty());
    findings.extend(shortages);
    if !refusal.is_empty() && !is_explained {
        let message = format!("a test pod is admitted without a sidecar, but not with one: {refusal}");
        let container = if has_gate(pod) { WAIT_CONTAINER } else { CAPTURE_CONTAINER };
        findings.push(Finding::error(format!("{SUBJECT} in {}", namespace.name), message).remedy(format!(
            "exempt the sidecar and the container {container} from this rule, or change injection.resources"
        )));
    }
    findings
}

fn pod_security_finding(namespace: &ScopedNamespace<'_>, pod: &Value, refusal: &str) -> Option<Finding> {
    let name = namespace.name;
    let level = label_of(namespace.object, "pod-security.kubernetes.io/enforce");
    let needs_privileges = |container: &Container| {
        let capabilities = container.security_context.as_ref().and_then(|context| context.capabilities.as_ref());
        capabilities.is_some_and(|capabilities| !list(&capabilities.add).is_empty())
    };
    // With capture by the node agent there is no such container, and a refusal has another cause.
    let privileged = spec_of(pod).init_containers?.into_iter().find(needs_privileges)?;
    let standard = match level {
        "baseline" | "restricted" => format!("its Pod Security Standard {level}"),
        "" if refusal.contains("violates PodSecurity") => "the cluster's default Pod Security Standard".into(),
        _ => return None,
    };
    let subject = format!("Pod Security in {name}");
    let message = format!("{standard} refuses pods with a sidecar, because traffic capture needs NET_ADMIN");
    let is_transparent = list(&privileged.args).iter().any(|argument| argument.ends_with("TPROXY"));
    // The node agent does not capture in that mode, in which the sidecar needs the capability too.
    let mode = if is_transparent { "use the interception mode REDIRECT in place of TPROXY, and " } else { "" };
    let remedy = format!(
        "{mode}set node.enabled=true and injection.capture=node, so that a node agent captures the pods; or run `kubectl \
         label --overwrite namespace {name} pod-security.kubernetes.io/enforce=privileged`"
    );
    // The test pod has no annotation, but the namespace's own pods may all ask for the agent.
    if !namespace.meshed_pods.is_empty() && namespace.meshed_pods.iter().copied().all(has_gate) {
        let message = format!("{message}, unless they have the annotation isthmus.dev/capture: node");
        return Some(Finding::warning(subject, message).remedy(remedy));
    }
    Some(Finding::error(subject, message).remedy(remedy))
}

/// Names the namespaces in which the test pod has shown nothing, with the first reason.
fn untested_finding(tests: &BTreeMap<String, Outcome>) -> Option<Finding> {
    let untested = tests.iter().filter_map(|(name, outcome)| match outcome {
        Outcome::Inconclusive(reason) => Some((name.as_str(), reason)),
        _ => None,
    });
    let (names, reasons): (Vec<_>, Vec<_>) = untested.unzip();
    let message = format!("no test pod could be created in {}: {}", join_some(&names), reasons.first()?);
    Some(Finding::note(SUBJECT, message).remedy(
        "only Pod Security labels, quotas and LimitRanges were judged there; try a pod of your own with `kubectl apply \
         --dry-run=server`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scope::{self, fixtures::*};

    /// Checks the injected namespaces `a` and `b`, of which `b` has this Pod Security level and this outcome.
    fn check(level: &str, outcome: Option<Outcome>) -> Vec<Finding> {
        let injector = injector(&[]);
        let labelled = json!({ "istio-injection": "enabled", "pod-security.kubernetes.io/enforce": level });
        let all = [
            namespace("a", json!({ "istio-injection": "enabled" })),
            namespace("b", labelled),
            namespace("c", json!({ "pod-security.kubernetes.io/enforce": "restricted" })),
        ];
        let tests = [("a".to_owned(), admitted())].into_iter().chain(outcome.map(|it| ("b".to_owned(), it))).collect();
        let admission = Admission { tests, ..Admission::default() };
        findings(&admission, &scope::namespaces(&injector, &all, &[]), &injector.values)
    }

    fn admitted() -> Outcome {
        Outcome::Injected(inject(&test_pod::manifest("a", &json!({}), &[]), &injector(&[]).values).unwrap().pod)
    }

    fn summary(findings: &[Finding]) -> Vec<(Severity, &str)> {
        findings.iter().map(|finding| (finding.severity, finding.subject.as_str())).collect()
    }

    #[test]
    fn pod_security_is_found_in_every_injected_namespace() {
        let refused = Some(Outcome::Refused("violates PodSecurity \"baseline:latest\"".into()));
        for (level, outcome) in [("baseline", refused.clone()), ("restricted", None), ("", refused)] {
            let found = check(level, outcome);
            assert_eq!(summary(&found), [(Severity::Error, "Pod Security in b")], "{level}");
            let remedy = found[0].remedy.as_ref().unwrap();
            assert!(remedy.starts_with("set node.enabled=true and injection.capture=node"), "{remedy}");
            assert!(remedy.contains("namespace b pod-security"));
        }
    }

    /// Checks one injected namespace with this Pod Security level, whose test pod is refused or was not tried.
    fn check_namespace(injector: &scope::Injector, level: &str, refusal: Option<&str>, pods: &[Value]) -> Vec<Finding> {
        let labels = json!({ "istio-injection": "enabled", "pod-security.kubernetes.io/enforce": level });
        let tests = refusal.map(|reason| ("b".to_owned(), Outcome::Refused(reason.into()))).into_iter().collect();
        let admission = Admission { tests, ..Admission::default() };
        findings(&admission, &scope::namespaces(injector, &[namespace("b", labels)], pods), &injector.values)
    }

    #[test]
    fn with_capture_by_the_node_agent_no_refusal_is_blamed_on_net_admin() {
        let injector = injector(&["node.enabled=true", "injection.capture=node"]);
        assert_eq!(check_namespace(&injector, "restricted", None, &[]), []);
        let found = check_namespace(&injector, "", Some("violates PodSecurity: runAsUser=0"), &[]);
        assert_eq!(summary(&found), [(Severity::Error, "Admission in b")]);
        assert!(found[0].remedy.as_ref().unwrap().contains(WAIT_CONTAINER));
    }

    #[test]
    fn the_node_agent_alone_is_no_remedy_in_the_mode_tproxy() {
        let mut injector = injector(&["node.enabled=true", "injection.capture=node"]);
        injector.values.proxy.traffic = serde_json::from_value(json!({ "interceptionMode": "TPROXY" })).unwrap();
        let found = check_namespace(&injector, "baseline", None, &[]);
        assert!(found[0].remedy.as_ref().unwrap().starts_with("use the interception mode REDIRECT"), "{found:?}");
    }

    #[test]
    fn pod_security_is_only_a_warning_if_all_pods_ask_for_the_node_agent() {
        let mut gated = pod("b", "x");
        gated["spec"]["initContainers"] = json!([{ "name": WAIT_CONTAINER }]);
        let found = check_namespace(&injector(&[]), "restricted", Some("violates PodSecurity"), &[gated]);
        assert_eq!(summary(&found), [(Severity::Warning, "Pod Security in b")]);
    }

    #[test]
    fn a_namespace_that_admits_the_test_pod_is_exempt_whatever_its_label_says() {
        assert_eq!(summary(&check("baseline", Some(admitted()))), [(Severity::Ok, SUBJECT)]);
    }

    #[test]
    fn other_refusals_and_untested_namespaces_are_named_with_the_reason() {
        let refused = check("", Some(Outcome::Refused("no root containers".into())));
        assert_eq!(summary(&refused), [(Severity::Error, "Admission in b")]);
        assert!(refused[0].message.ends_with("no root containers"));
        let untested = check("", Some(Outcome::Inconclusive("cannot create pods".into())));
        assert_eq!(summary(&untested), [(Severity::Note, SUBJECT)]);
        assert!(untested[0].message.ends_with("in b: cannot create pods"));
    }
}
