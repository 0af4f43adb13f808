//! Pure: the problems of `isthmus status`, as findings. A kind is shown unless another check reports it.

use std::collections::BTreeSet;

use isthmus_access::json::{list_at, text_at};
use isthmus_kubernetes::coredns::WITHDRAWN;
use isthmus_mesh::escape::is_special;
use serde_json::Value;

use super::{finding::Finding, mesh_status::MeshStatus};

/// The route of control that has the problems.
pub const ROUTE: &str = "/api/v1/mesh";
/// The subject of a full disk.
pub const DISK: &str = "Disk";
const READINESS: &str = "Failover readiness";
const PUBLIC_CERTIFICATES: &str = "Public certificates";

/// Returns the problems of the mesh. Only a problem of the checked cluster can be an error. `checks_authority` is true
/// if another check reports the state of the local certificate authority.
pub fn findings(status: &MeshStatus, checks_authority: bool) -> Vec<Finding> {
    let member = status.member.as_ref();
    let mesh = status.mesh.as_ref();
    let local = member.map(|member| text_at(member, "/cluster")).or(mesh.map(|mesh| text_at(mesh, "/observer")));
    // The member is asked too, because control may be down.
    let of_member = member.into_iter().flat_map(|member| list_at(member, "/problems"));
    let of_control = mesh.into_iter().flat_map(|mesh| list_at(mesh, "/summary/problems"));
    let awaits_join = member.is_some_and(|member| {
        member.get("joined") == Some(&Value::Bool(false)) && list_at(member, "/problems").is_empty()
    });
    let mut seen = BTreeSet::new();
    let mut findings = vec![];
    for problem in of_member.chain(of_control) {
        let kind = text_at(problem, "/kind");
        let cluster = text_at(problem, "/cluster");
        let service = text_at(problem, "/service");
        let is_local = Some(cluster) == local;
        let (subject, is_failure) = match kind {
            "authorityExpired" | "authorityExpiring" | "authorityRefused" if is_local && checks_authority => continue,
            "authorityExpired" | "authorityRefused" => ("Certificate authority", true),
            "authorityExpiring" => ("Certificate authority", false),
            "certificatesExpiring" => ("Certificates", false),
            "diskFull" => (DISK, true),
            "programFailing" => ("Programs", true),
            "noBbr" | "needsTransit" => ("Links", false),
            "wrongClock" => ("Clocks", false),
            "singleVoter" | "diverged" => ("Federation", false),
            "takenOver" | "lostMesh" | "joinFailing" | "copied" => ("Federation", true),
            "twoPrimaries" | "standbyOpen" | "residencyBroken" => ("Guarantees", true),
            "policyRejected" | "guardFailing" => ("Policies", false),
            "standbyFails" | "standbyUnprotected" => (READINESS, false),
            "unprotected" => (READINESS, true),
            "publicCertificateExpiring" | "publicCertificateInvalid" => (PUBLIC_CERTIFICATES, false),
            "publicNameUnserved" | "publicNameDegraded" => ("Public DNS", false),
            // The checks of the mesh name these with more detail.
            "noPath" | "noQuorum" => continue,
            // The check of the cluster's DNS says the same.
            "degraded" if is_local && is_withdrawn_block(problem) => continue,
            // A member serves control only once it has joined a mesh, and the check of the federation says how to join.
            "degraded" if is_local && awaits_join => continue,
            _ if !service.is_empty() => ("Services", false),
            _ => ("Mesh", false),
        };
        // A standby can have several faults, each with its own remedy, and an ingress has several certificates.
        let detail = matches!(subject, READINESS | PUBLIC_CERTIFICATES).then(|| text_at(problem, "/text"));
        if !seen.insert((kind, cluster, service, detail)) {
            continue;
        }
        let observers: Vec<_> = list_at(problem, "/seen_from").iter().map(|name| text_at(name, "")).collect();
        let is_hearsay = !observers.is_empty() && !observers.iter().any(|name| Some(*name) == local);
        let mut text = text_at(problem, "/text").replace(is_special, " ");
        if is_hearsay {
            text = format!("{text} (seen from {})", observers.join(", "));
        }
        let is_error = is_failure && is_local && !is_hearsay;
        let finding = if is_error { Finding::error(subject, text) } else { Finding::warning(subject, text) };
        findings.push(finding.remedy(text_at(problem, "/remedy").replace(is_special, " ")));
    }
    findings
}

/// Returns true if control has taken its block for CoreDNS back. Control reports that with the general kind `degraded`, which
/// is released, so only the words that both programs share tell it apart.
fn is_withdrawn_block(problem: &Value) -> bool {
    text_at(problem, "/text").ends_with(WITHDRAWN)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::finding::Severity::{Error, Warning};

    #[test]
    fn only_a_failure_that_the_checked_cluster_finds_in_itself_is_an_error() {
        let lost = json!({ "kind": "lostMesh", "cluster": "east" });
        let problems = json!([
            lost,
            { "kind": "singleVoter", "cluster": "east" },
            { "kind": "copied", "cluster": "east", "seen_from": ["west"] },
            { "kind": "authorityExpired", "cluster": "west" },
            { "kind": "authorityExpired", "cluster": "east" },
            { "kind": "noPath", "cluster": "west" },
            { "kind": "denied", "cluster": "west", "service": "shop/cart" },
            { "kind": "denied", "cluster": "west", "service": "shop/db" },
            { "kind": "ofALaterRelease" },
        ]);
        let status = MeshStatus {
            member: Some(json!({ "cluster": "east", "problems": [lost] })),
            mesh: Some(json!({ "summary": { "problems": problems } })),
            ..MeshStatus::default()
        };
        let severities: Vec<_> = findings(&status, false).iter().map(|finding| finding.severity).collect();
        assert_eq!(severities, [Error, Warning, Warning, Warning, Error, Warning, Warning, Warning]);
        assert_eq!(findings(&status, true).len(), 7);
    }

    #[test]
    fn a_cluster_is_not_degraded_by_waiting_for_its_join() {
        for (joined, count) in [(false, 0), (true, 1)] {
            let status = MeshStatus {
                member: Some(json!({ "cluster": "east", "joined": joined })),
                mesh: Some(json!({ "summary": { "problems": [{ "kind": "degraded", "cluster": "east" }] } })),
                ..MeshStatus::default()
            };
            assert_eq!(findings(&status, false).len(), count);
        }
    }

    #[test]
    fn each_fault_of_a_standby_is_a_warning_with_its_remedy() {
        let texts = ["it denies till", "it lacks a host"];
        let problems = texts.map(|text| json!({ "kind": "standbyFails", "text": text, "remedy": "repair it" }));
        let status = MeshStatus { mesh: Some(json!({ "summary": { "problems": problems } })), ..MeshStatus::default() };
        assert_eq!(findings(&status, false), texts.map(|text| Finding::warning(READINESS, text).remedy("repair it")));
    }
}
