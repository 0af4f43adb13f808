//! Finds the policies that decide differently during or after a move.
//!
//! The sidecars of the two meshes call each other in plaintext. During its rollout a namespace has pods of both, so these
//! findings apply even to a namespace that nobody else calls.

use std::collections::BTreeSet;

use isthmus_config::analysis::Level;
use serde_json::Value;

use super::reach;
use crate::kubernetes::{
    json::{list_at, text_at},
    migrate::{
        finding::Finding,
        mesh::Mesh,
        objects::{namespace_of, strings},
    },
};

const IDENTITY_FIELDS: [&str; 8] = [
    "principals",
    "notPrincipals",
    "namespaces",
    "notNamespaces",
    "serviceAccounts",
    "notServiceAccounts",
    "trustDomains",
    "notTrustDomains",
];
const IDENTITY_KEYS: [&str; 4] =
    ["source.principal", "source.namespace", "source.serviceAccount", "source.trustDomain"];

pub fn findings(mesh: &Mesh<'_>) -> Vec<Finding> {
    let mut findings = strict_policies(mesh);
    for policy in mesh.objects.of_kind("AuthorizationPolicy") {
        let of_policy = needs_identity(policy).into_iter().chain(needs_client_address(policy));
        findings.extend(of_policy.map(|finding| reach::of_selector(finding, policy, mesh)));
    }
    findings.extend(mesh.objects.of_kind("DestinationRule").iter().filter_map(forces_istios_tls));
    findings
}

fn strict_policies(mesh: &Mesh<'_>) -> Vec<Finding> {
    let policies = mesh.objects.of_kind("PeerAuthentication");
    let has_selector = |policy: &Value| {
        let labels = policy.pointer("/spec/selector/matchLabels").and_then(Value::as_object);
        labels.is_some_and(|labels| !labels.is_empty())
    };
    let sets_default =
        |policy: &&Value| !has_selector(policy) && !["", "UNSET"].contains(&text_at(policy, "/spec/mtls/mode"));
    let with_own_default: BTreeSet<_> = policies.iter().filter(sets_default).map(namespace_of).collect();
    let mut findings = vec![];
    for policy in policies {
        let modes = ["/spec/mtls", "/spec/portLevelMtls"].into_iter().filter_map(|path| policy.pointer(path));
        if !modes.flat_map(strings).any(|mode| mode == "STRICT") {
            continue;
        }
        let reason = "STRICT resets the calls between pods of the two meshes, which are plaintext";
        let remedy = "use PERMISSIVE in each affected namespace until it and its callers have moved";
        let finding = Finding::new(Level::Error, "StrictMutualTls", policy, reason).remedy(remedy);
        if namespace_of(policy) == mesh.istio.root_namespace() && !has_selector(policy) {
            // A namespace with a default of its own does not inherit this one.
            let inheriting = mesh.namespaces.keys().copied().filter(|name| !with_own_default.contains(name));
            findings.push(finding.in_namespaces(inheriting));
        } else {
            findings.push(finding);
        }
    }
    findings
}

/// Returns true if a rule of a policy has one of these fields in a source, or one of these keys in a condition.
fn tests(policy: &Value, fields: &[&str], keys: &[&str]) -> bool {
    list_at(policy, "/spec/rules").iter().any(|rule| {
        let mut sources = list_at(rule, "/from").iter().filter_map(|from| from.get("source"));
        sources.any(|source| fields.iter().any(|field| source.get(field).is_some()))
            || list_at(rule, "/when").iter().any(|condition| keys.contains(&text_at(condition, "/key")))
    })
}

fn needs_identity(policy: &Value) -> Option<Finding> {
    if !tests(policy, &IDENTITY_FIELDS, &IDENTITY_KEYS) {
        return None;
    }
    let (effect, remedy) = match text_at(policy, "/spec/action") {
        "" | "ALLOW" => (
            "so a rule that names it does not admit it",
            "until its callers have moved, add a rule without an identity, and restrict it with a NetworkPolicy",
        ),
        "AUDIT" => return None,
        _ => (
            "so a rule that names it no longer stops it",
            "keep that caller out with a NetworkPolicy until it has moved",
        ),
    };
    let reason = format!("a caller from the other mesh has no identity, {effect}");
    Some(Finding::new(Level::Warning, "CallerIdentity", policy, reason).remedy(remedy))
}

fn needs_client_address(policy: &Value) -> Option<Finding> {
    tests(policy, &["remoteIpBlocks", "notRemoteIpBlocks"], &["remote.ip"]).then(|| {
        let reason = "it tests the address of the original client, and a sidecar of Isthmus does not believe the \
                      X-Forwarded-For of Istio's gateways";
        let remedy = "enforce the rule at the gateway, until the calls come through the ingress of Isthmus";
        Finding::new(Level::Warning, "ClientAddress", policy, reason).remedy(remedy)
    })
}

fn forces_istios_tls(rule: &Value) -> Option<Finding> {
    strings(rule.get("spec")?).contains(&"ISTIO_MUTUAL").then(|| {
        let reason =
            "with ISTIO_MUTUAL, the TLS handshake between pods of the two meshes fails, and the caller gets 503";
        let remedy = "remove the mode; each mesh uses mutual TLS among its own pods without it";
        reach::of_export(Finding::new(Level::Error, "StrictMutualTls", rule, reason).remedy(remedy), rule)
    })
}
