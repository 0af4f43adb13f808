//! Pure: checks what the mesh reports: the federation, remote clusters, proxies, and rejected configuration.

use std::collections::BTreeSet;

use isthmus_access::{
    ambient::generation::{PROXY_NAME_PREFIX, served_by},
    json::{list_at, text_at},
};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use isthmus_output::{
    list::join_some,
    table::{field, format_micros, format_value},
};
use serde_json::Value;

use super::finding::Finding;

const TRANSIT_REMEDY: &str = "if the two clusters are to call each other, advertise an address in one, or offer transit in \
                              a third with `isthmus host start --transit` or the chart value `gateway.transit`";

/// Responses of admin ports. `None` if the component did not answer, which is a finding of its own.
#[derive(Debug, Default)]
pub struct MeshStatus {
    /// `/status` of the federation member.
    pub member: Option<Value>,
    /// `/api/clusters` of control.
    pub clusters: Option<Value>,
    /// `/api/proxies` of control.
    pub proxies: Option<Value>,
    /// `/api/config` of control.
    pub config: Option<Value>,
    /// `/api/v1/mesh` of control.
    pub mesh: Option<Value>,
}

/// Checks the responses. `pods` has the names of the pods that run, as [`super::injection::pod_names`] returns them.
pub fn findings(status: &MeshStatus, pods: &BTreeSet<String>) -> Vec<Finding> {
    let mut findings = vec![];
    let offline = offline_clusters(status);
    findings.extend(status.member.iter().flat_map(|member| federation_findings(member, &offline)));
    findings.extend(status.member.iter().filter_map(single_voter_finding));
    for row in status.clusters.iter().flat_map(|rows| list_at(rows, "")) {
        findings.extend(expected_absence(status, row).or_else(|| remote_cluster_finding(row)));
    }
    findings.extend(status.clusters.iter().flat_map(version_findings));
    findings.extend(status.proxies.iter().flat_map(|rows| proxy_findings(rows, pods)));
    findings.extend(status.config.iter().flat_map(config_findings));
    findings
}

/// Returns the remote clusters that look as they do in the first seconds after a join: their health is unknown, their
/// control has not heard from its new member yet, or the members have no session yet.
pub fn connecting_clusters(status: &MeshStatus) -> Vec<&str> {
    let rows = status.clusters.iter().flat_map(|rows| list_at(rows, ""));
    let lacks_session = |name: &str| {
        status.member.as_ref().is_some_and(|member| !list_at(member, "/sessions").iter().any(|session| session == name))
    };
    let is_connecting = |row: &Value| match text_at(row, "/standing") {
        "unknown" | "memberDown" => true,
        "alive" => lacks_session(text_at(row, "/name")),
        _ => false,
    };
    rows.filter(|row| !is_true(row, "own") && is_connecting(row)).map(|row| text_at(row, "/name")).collect()
}

fn offline_clusters(status: &MeshStatus) -> Vec<&str> {
    status.mesh.iter().flat_map(|mesh| list_at(mesh, "/offline")).map(|name| text_at(name, "")).collect()
}

/// Returns a note if a cluster has no path and needs none. Two clusters that do need transit are a problem of the mesh.
fn expected_absence(status: &MeshStatus, row: &Value) -> Option<Finding> {
    let name = text_at(row, "/name");
    let subject = format!("Cluster {name}");
    if offline_clusters(status).contains(&name) {
        return Some(Finding::note(subject, "it is offline, which affects no other cluster"));
    }
    let own = list_at(status.clusters.as_ref()?, "").iter().find(|row| is_true(row, "own"))?;
    let seen = list_at(status.mesh.as_ref()?, "/clusters").iter().find(|cluster| text_at(cluster, "/name") == name)?;
    let lack_addresses = is_empty_list(own, "gateways") && is_empty_list(row, "gateways");
    let has_no_path = matches!(text_at(row, "/standing"), "unknown" | "cutOff");
    (lack_addresses && has_no_path && text_at(seen, "/health") == "healthy").then(|| {
        Finding::note(subject, "it is up, but neither cluster has an open port, so no tunnel connects them")
            .remedy(TRANSIT_REMEDY)
    })
}

/// Without a quorum, this is a problem of the mesh.
fn single_voter_finding(member: &Value) -> Option<Finding> {
    let [voter] = list_at(member, "/voters") else { return None };
    let members = list_at(member, "/members").iter().filter(|member| !is_true(member, "ejected"));
    (members.count() > 1 && is_true(member, "quorum")).then(|| {
        let name = text_at(voter, "");
        let message =
            format!("{name} is the only voter: while it is away, traffic goes on, but no cluster can join or leave");
        Finding::note("Federation", message).remedy("a mesh with three clusters that may vote outlives any one of them")
    })
}

fn is_true(value: &Value, key: &str) -> bool {
    value.get(key).and_then(Value::as_bool) == Some(true)
}

fn is_empty_list(value: &Value, key: &str) -> bool {
    value.get(key).and_then(Value::as_array).is_some_and(Vec::is_empty)
}

fn federation_findings(status: &Value, offline: &[&str]) -> Vec<Finding> {
    const SUBJECT: &str = "Federation";
    if !is_true(status, "joined") {
        // The member knows why, and the advice to start a mesh could be wrong.
        if !list_at(status, "/problems").is_empty() {
            return vec![];
        }
        return vec![Finding::warning(SUBJECT, "this cluster has not joined a mesh yet").remedy(
            "run `isthmus token create --context OTHER --cluster THIS | isthmus join --context THIS -`; the first \
             token starts the mesh",
        )];
    }
    let (local, mesh) = (text_at(status, "/cluster"), text_at(status, "/mesh"));
    let members = list_at(status, "/members").iter().filter(|member| !is_true(member, "ejected"));
    let members: Vec<_> = members.map(|member| text_at(member, "/cluster")).collect();
    if !members.contains(&local) {
        return vec![Finding::error(SUBJECT, format!("{local} was ejected from mesh {mesh}")).remedy(
            "run `isthmus uninstall`, install it again, and join with a new token; \
                         on a machine, begin with `isthmus host leave`",
        )];
    }
    let quorum = if is_true(status, "quorum") {
        let leader = field(status, "leader");
        Finding::ok(SUBJECT, format!("mesh {mesh} has {} clusters and a quorum; the leader is {leader}", members.len()))
    } else {
        let voters = field(status, "voters");
        let message = format!(
            "no quorum: most of the voters ({voters}) cannot be reached; traffic continues, but no cluster can join or \
             leave"
        );
        Finding::error(SUBJECT, message).remedy("restore these clusters, or the network to them")
    };
    let sessions: Vec<_> = list_at(status, "/sessions").iter().map(format_value).collect();
    let is_connected = |name: &&str| sessions.iter().any(|session| session == name);
    // Two members without an address never have a session. Other members relay their statements.
    let lacks_address = |name: &str| {
        let member = list_at(status, "/members").iter().find(|member| text_at(member, "/cluster") == name);
        member.is_some_and(|member| is_empty_list(member, "addresses"))
    };
    let is_expected = |name: &str| name != local && !(lacks_address(local) && lacks_address(name));
    let disconnected =
        members.iter().filter(|name| is_expected(name) && !offline.contains(name) && !is_connected(name));
    let disconnected = disconnected.map(|name| {
        Finding::warning(format!("Member of {name}"), "no connection to this federation member").remedy(format!(
            "check that {name} is up, and that port 15443 TCP of its gateways can be reached from here"
        ))
    });
    std::iter::once(quorum).chain(excluded_members(status)).chain(disconnected).collect()
}

/// Reports members that take part in no votes and no replication. The reason names the remedy.
fn excluded_members(status: &Value) -> impl Iterator<Item = Finding> {
    let reason = |member: &Value| {
        let reason = member.get("excluded")?.as_str()?;
        Some(Finding::error(format!("Member of {}", text_at(member, "/cluster")), reason))
    };
    list_at(status, "/members").iter().filter(|member| !is_true(member, "ejected")).filter_map(reason)
}

/// Checks the health of a remote cluster, and the path to it.
fn remote_cluster_finding(row: &Value) -> Option<Finding> {
    if is_true(row, "own") {
        return None;
    }
    let subject = format!("Cluster {}", text_at(row, "/name"));
    let (health, reason) = (text_at(row, "/standing"), text_at(row, "/why"));
    let rtt = format_micros(row.get("rtt_us").and_then(Value::as_u64).unwrap_or(0));
    let path = format!("{health}, over {}, round trip {rtt}", field(row, "transport"));
    let addresses = list_at(row, "/gateways");
    let is_tcp = |address: &Value| text_at(address, "").ends_with("/tcp");
    let offers_only_tcp = !addresses.is_empty() && addresses.iter().all(is_tcp);
    Some(match health {
        "alive" if offers_only_tcp => Finding::ok(subject, path),
        "alive" if text_at(row, "/transport") == "tcp" => Finding::note(subject, format!("{path}: {reason}"))
            .remedy("allow UDP on port 15443 between the clusters, so that tunnels use QUIC"),
        "alive" => Finding::ok(subject, path),
        "returning" => Finding::note(subject, format!("{path}: {reason}")),
        "unknown" if is_empty_list(row, "gateways") => Finding::warning(subject, reason).remedy(TRANSIT_REMEDY),
        "dead" | "cutOff" if is_empty_list(row, "gateways") => Finding::error(subject, format!("{path}: {reason}"))
            .remedy("it has no address, so check that it is up and can dial this cluster"),
        "dead" | "cutOff" | "unknown" => Finding::error(subject, format!("{path}: {reason}")).remedy(format!(
            "check that it is up, and that its gateways ({}) can be reached from here, by UDP or TCP",
            field(row, "gateways")
        )),
        _ => Finding::warning(subject, format!("{path}: {reason}")).remedy("run `isthmus check` in that cluster"),
    })
}

/// Reports clusters of another release than the local one.
fn version_findings(rows: &Value) -> Vec<Finding> {
    let rows = list_at(rows, "");
    let Some(local) = rows.iter().find(|row| is_true(row, "own")).map(|row| text_at(row, "/release")) else {
        return vec![];
    };
    let different = rows.iter().filter(|row| !["", local].contains(&text_at(row, "/release")));
    let finding = |row: &Value| {
        let message = format!("{}, but {local} in this cluster", text_at(row, "/release"));
        Finding::note(format!("Release of {}", text_at(row, "/name")), message)
            .remedy("run `isthmus upgrade` in the cluster with the older release, or upgrade its package")
    };
    different.map(finding).collect()
}

fn proxy_findings(rows: &Value, pods: &BTreeSet<String>) -> Vec<Finding> {
    // Control lists a proxy for a while after its pod was deleted. The name of a gateway has no namespace.
    let exists = |row: &&Value| {
        let name = text_at(row, "/name");
        let name = name.strip_prefix(PROXY_NAME_PREFIX).filter(|_| is_node_proxy(row)).unwrap_or(name);
        is_true(row, "connected") || pods.contains(name) || pods.contains(&format!("{name}.{SYSTEM_NAMESPACE}"))
    };
    let is_agent = |row: &&Value| text_at(row, "/role") == "nodeAgent";
    let (agents, others): (Vec<_>, Vec<_>) = list_at(rows, "").iter().filter(exists).partition(is_agent);
    let (node_proxies, mut proxies): (Vec<&Value>, Vec<&Value>) =
        others.into_iter().partition(|row| is_node_proxy(row));
    // A pod that has left ambient mode stays listed for a while. One that should be enrolled is a finding of its own.
    proxies.retain(|row| served_by(row).is_none() || is_true(row, "connected"));
    let mut findings: Vec<_> = proxies.iter().filter_map(|row| proxy_finding(row)).collect();
    findings.extend(node_proxy_findings(&node_proxies));
    if findings.is_empty() {
        let message = format!("all {} are connected and have the latest configuration", proxies.len());
        findings.push(Finding::ok("Proxies", message));
    }
    findings.extend(node_agent_findings(&agents));
    findings
}

fn is_node_proxy(row: &Value) -> bool {
    text_at(row, "/role") == "nodeProxy"
}

/// Returns one finding for each kind of problem. It stands for the ambient pods of these proxies too.
fn node_proxy_findings(rows: &[&Value]) -> Vec<Finding> {
    const SUBJECT: &str = "Node proxies";
    let names = |has_problem: fn(&Value) -> bool| {
        let names: Vec<_> = rows.iter().filter(|row| has_problem(row)).map(|row| text_at(row, "/name")).collect();
        (!names.is_empty()).then(|| join_some(&names))
    };
    let rejecting = names(|row| refusals(row).is_some()).zip(rows.iter().find_map(|row| refusals(row)));
    let rejecting = rejecting.map(|(names, first)| {
        Finding::error(SUBJECT, format!("configuration from control is rejected by {names}: {}", format_value(first)))
            .remedy(
                "upgrade them, in case that they are of another release; `isthmus node retire NODE` ends an old one",
            )
    });
    let disconnected = names(|row| !is_true(row, "connected")).map(|names| {
        Finding::warning(SUBJECT, format!("not connected to control, so they keep their last configuration: {names}"))
            .remedy("see their logs; they must reach port 15012 of Service isthmus-control")
    });
    let behind = names(|row| is_true(row, "connected") && row.get("sent") != row.get("acked"))
        .map(|names| Finding::note(SUBJECT, format!("the latest configuration is not applied yet by {names}")));
    [rejecting, disconnected, behind].into_iter().flatten().collect()
}

/// Returns one finding for each kind of problem, because there is an agent on every node. An agent that is behind is not
/// reported: its list changes with every pod, and a pod that waits for it is a finding of its own.
fn node_agent_findings(agents: &[&Value]) -> Vec<Finding> {
    const SUBJECT: &str = "Node agents";
    let mut findings = vec![];
    let rejecting: Vec<_> = agents.iter().filter_map(|row| Some((text_at(row, "/name"), refusals(row)?))).collect();
    if let Some((_, first)) = rejecting.first() {
        let names: Vec<_> = rejecting.iter().map(|(name, _)| *name).collect();
        let message = format!("pods from control are rejected by {}: {}", join_some(&names), format_value(first));
        findings.push(
            Finding::error(SUBJECT, message).remedy("upgrade the agents, in case that they are of another release"),
        );
    }
    let disconnected = agents.iter().filter(|row| !is_true(row, "connected"));
    let disconnected: Vec<_> = disconnected.map(|row| text_at(row, "/name")).collect();
    if !disconnected.is_empty() {
        let message =
            format!("not connected to control, so new pods on their nodes wait: {}", join_some(&disconnected));
        findings.push(
            Finding::warning(SUBJECT, message)
                .remedy("see their logs; they must reach port 15012 of Service isthmus-control"),
        );
    }
    findings
}

/// Returns the resources that a client of control has rejected, if there are any.
fn refusals(row: &Value) -> Option<&Value> {
    row.get("refusals").filter(|refusals| refusals.as_object().is_some_and(|all| !all.is_empty()))
}

fn proxy_finding(row: &Value) -> Option<Finding> {
    let subject = format!("Proxy {}", text_at(row, "/name"));
    if let Some(reason) = row.get("registration_refused").and_then(Value::as_str) {
        return Some(
            Finding::error(subject, format!("control rejects its registration: {reason}")).remedy("restart its pod"),
        );
    }
    if served_by(row).is_some() {
        // The rest of this row repeats that of its node proxy.
        return None;
    }
    if let Some(rejected) = refusals(row) {
        let message = format!("it rejects configuration from control: {}", format_value(rejected));
        return Some(
            Finding::error(subject, message).remedy("restart its pod, in case that the sidecar is of another release"),
        );
    }
    if !is_true(row, "connected") {
        return Some(
            Finding::warning(subject, "not connected to control; it keeps its last configuration")
                .remedy("see its log; it must reach port 15012 of Service isthmus-control"),
        );
    }
    (row.get("sent") != row.get("acked")).then(|| {
        let (acked, sent) = (field(row, "acked"), field(row, "sent"));
        Finding::note(subject, format!("it has not applied the latest configuration yet (version {acked} of {sent})"))
    })
}

fn config_findings(rows: &Value) -> Vec<Finding> {
    let rows = list_at(rows, "");
    let mut findings = vec![];
    for row in rows {
        let object = text_at(row, "/file");
        for error in list_at(row, "/errors") {
            let remedy = format!("correct it with `kubectl edit {}`", kubectl_arguments(object));
            findings.push(config_finding(row, object, error).remedy(remedy));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::ok("Configuration", format!("all {} objects are valid", rows.len())));
    }
    findings
}

pub fn config_finding(row: &Value, object: &str, error: &Value) -> Finding {
    let (field, reason, kind) = (text_at(error, "/field"), text_at(error, "/reason"), text_at(error, "/kind"));
    let problem = if field.is_empty() { reason.to_owned() } else { format!("{field}: {reason}") };
    let is_active = is_true(row, "in_force") && !matches!(kind, "void" | "conflicted");
    match kind {
        "overridden" => Finding::note(object, problem),
        // The missing object may be created later, and the rest of this one is active.
        "noService" | "noSubset" | "noCluster" | "noCapacity" => Finding::warning(object, problem),
        "noEndpoints" | "unsupported" | "notEnforced" | "takesPrecedence" => Finding::warning(object, problem),
        "deniesAll" | "noProvider" => Finding::error(object, problem),
        _ if is_true(row, "former") => {
            Finding::error(object, format!("rejected: {problem}; the last valid version stays active"))
        }
        _ if is_active => Finding::error(object, format!("{problem}; the rest of the object is active")),
        _ => Finding::error(object, format!("rejected: {problem}")),
    }
}

/// Returns the arguments of kubectl for an object: `-n a service b` for `Service/a/b`.
fn kubectl_arguments(file: &str) -> String {
    match file.split('/').collect::<Vec<_>>().as_slice() {
        [kind, namespace, name] => format!("-n {namespace} {} {name}", kind.to_lowercase()),
        [kind, name] => format!("{} {name}", kind.to_lowercase()),
        _ => file.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::finding::Severity;

    fn status(changes: Value) -> Value {
        let member = |name: &str| json!({ "cluster": name, "ejected": false });
        let mut status = json!({
            "joined": true, "cluster": "east", "mesh": "mesh.local", "quorum": true, "leader": "east", "voters": ["east"],
            "members": [member("east"), member("west")], "sessions": ["west"],
        });
        status.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        status
    }

    fn federation_findings(status: &Value) -> Vec<Finding> {
        super::federation_findings(status, &[])
    }

    fn severities(findings: &[Finding]) -> Vec<Severity> {
        findings.iter().map(|finding| finding.severity).collect()
    }

    #[test]
    fn two_clusters_without_an_address_need_no_session_and_are_told_of_transit() {
        let members = ["lab", "office"].map(|name| json!({ "cluster": name, "addresses": [] }));
        let status = json!({ "joined": true, "quorum": true, "cluster": "lab", "members": members });
        assert_eq!(federation_findings(&status).len(), 1);
        let finding = remote_cluster_finding(&json!({ "name": "office", "standing": "unknown", "gateways": [] }));
        assert!(finding.unwrap().remedy.unwrap().contains("transit"));
    }

    #[test]
    fn a_missing_path_that_nobody_needs_is_a_note() {
        let worst = |standing: &str, mesh: Value| {
            let members = ["east", "west"].map(|name| json!({ "cluster": name, "addresses": [] }));
            let member = Some(status(json!({ "sessions": [], "members": members })));
            let west = json!({ "name": "west", "standing": standing, "gateways": [] });
            let clusters = Some(json!([{ "name": "east", "own": true, "gateways": [] }, west]));
            let status = MeshStatus { member, clusters, mesh: Some(mesh), ..MeshStatus::default() };
            severities(&findings(&status, &BTreeSet::new())).into_iter().max().unwrap()
        };
        assert_eq!(worst("dead", json!({})), Severity::Error);
        assert_eq!(worst("dead", json!({ "offline": ["west"] })), Severity::Note);
        assert_eq!(worst("unknown", json!({ "clusters": [{ "name": "west", "health": "healthy" }] })), Severity::Note);
    }

    #[test]
    fn unjoined_ejected_and_quorumless_members_are_reported() {
        assert_eq!(severities(&federation_findings(&status(json!({})))), [Severity::Ok]);
        assert_eq!(severities(&federation_findings(&json!({ "joined": false }))), [Severity::Warning]);
        assert_eq!(severities(&federation_findings(&status(json!({ "quorum": false })))), [Severity::Error]);
        let disconnected = federation_findings(&status(json!({ "sessions": [] })));
        assert!(disconnected[1].subject == "Member of west" && disconnected[1].severity == Severity::Warning);
        let excluded = json!([{ "cluster": "east" }, { "cluster": "west", "excluded": "an older copy" }]);
        let excluded = federation_findings(&status(json!({ "members": excluded })));
        assert_eq!(excluded[1], Finding::error("Member of west", "an older copy"));
        let ejected = federation_findings(&status(json!({ "members": [{ "cluster": "east", "ejected": true }] })));
        assert!(ejected[0].message.contains("ejected from mesh"));
    }

    #[test]
    fn remote_clusters_are_reported_with_health_and_path() {
        let row = |health: &str, transport: &str| json!({ "name": "west", "own": false, "standing": health, "transport": transport, "rtt_us": 1200, "why": "no heartbeat", "gateways": ["a:15443"] });
        assert_eq!(
            remote_cluster_finding(&row("alive", "quic")).unwrap(),
            Finding::ok("Cluster west", "alive, over quic, round trip 1.2 ms")
        );
        assert_eq!(remote_cluster_finding(&row("alive", "tcp")).unwrap().severity, Severity::Note);
        let mut only_tcp = row("alive", "tcp");
        only_tcp["gateways"] = json!(["a:15443/tcp"]);
        assert_eq!(remote_cluster_finding(&only_tcp).unwrap().severity, Severity::Ok);
        assert_eq!(remote_cluster_finding(&row("blind", "quic")).unwrap().severity, Severity::Warning);
        let dead = remote_cluster_finding(&row("dead", "")).unwrap();
        assert!(dead.severity == Severity::Error && dead.remedy.unwrap().contains("a:15443"));
        assert_eq!(remote_cluster_finding(&json!({ "own": true })), None);
    }

    #[test]
    fn a_cluster_that_has_just_joined_is_waited_for() {
        let is_waited_for = |health: &str, sessions: Value| {
            let clusters = Some(json!([{ "name": "west", "standing": health }]));
            let member = Some(status(json!({ "sessions": sessions })));
            connecting_clusters(&MeshStatus { member, clusters, ..MeshStatus::default() }) == ["west"]
        };
        assert!(is_waited_for("unknown", json!([])) && is_waited_for("alive", json!([])));
        assert!(is_waited_for("memberDown", json!(["west"])));
        assert!(!is_waited_for("alive", json!(["west"])) && !is_waited_for("dead", json!([])));
    }

    #[test]
    fn clusters_of_another_version_are_reported() {
        let row =
            |name: &str, is_local: bool, release: &str| json!({ "name": name, "own": is_local, "release": release });
        let rows = json!([
            row("east", true, "0.2.0"),
            row("west", false, "0.1.0"),
            row("north", false, "0.2.0"),
            row("new", false, "")
        ]);
        let found = version_findings(&rows);
        assert_eq!(severities(&found), [Severity::Note]);
        assert_eq!(
            (found[0].subject.as_str(), found[0].message.as_str()),
            ("Release of west", "0.1.0, but 0.2.0 in this cluster")
        );
    }

    #[test]
    fn node_agents_are_no_proxies_and_share_their_findings() {
        let agent = |connected: bool, refusals: Value| json!({ "name": "a", "role": "nodeAgent", "connected": connected, "refusals": refusals });
        let mut rows = vec![agent(false, json!({})); 100];
        rows.push(agent(true, json!({ "node-pod/n/u": "unknown field" })));
        let found = proxy_findings(&rows.into(), &BTreeSet::from([format!("a.{SYSTEM_NAMESPACE}")]));
        assert_eq!(severities(&found), [Severity::Ok, Severity::Error, Severity::Warning]);
        assert!(found[0].message.starts_with("all 0 ") && found[2].message.ends_with("and 90 more"), "{found:?}");
    }

    #[test]
    fn disconnected_stale_and_rejecting_proxies_are_reported() {
        let row = |connected: bool, acked: u64, refusals: Value| json!([{ "name": "p.b", "connected": connected, "sent": 2, "acked": acked, "refusals": refusals, "registration_refused": null }]);
        let responses = [
            row(true, 2, json!({})),
            row(false, 2, json!({})),
            row(true, 1, json!({})),
            row(true, 2, json!({ "a": "b" })),
        ];
        let check = |rows: &Value, pod: &str| proxy_findings(rows, &BTreeSet::from([pod.to_owned()]));
        assert_eq!(severities(&check(&responses[1], "q.b")), [Severity::Ok], "its pod was deleted");
        let found: Vec<_> = responses.iter().flat_map(|rows| check(rows, "p.b")).collect();
        assert_eq!(severities(&found), [Severity::Ok, Severity::Warning, Severity::Note, Severity::Error]);
    }

    #[test]
    fn rejected_configuration_is_reported_with_field_and_reason() {
        let rows = json!([{ "file": "FailoverPolicy/a/b", "in_force": true, "former": true, "errors": [{ "field": "spec.tiers", "reason": "is empty" }] }]);
        let found = config_findings(&rows);
        assert_eq!(found[0].message, "rejected: spec.tiers: is empty; the last valid version stays active");
        assert!(found[0].remedy.as_deref().unwrap().contains("-n a failoverpolicy b"));
        let partial = json!([{ "file": "Service/a/b", "in_force": true, "errors": [{ "kind": "invalid", "field": "metadata", "reason": "odd" }] }]);
        assert_eq!(config_findings(&partial)[0].message, "metadata: odd; the rest of the object is active");
        let void = json!([{ "file": "VirtualService/a/b", "in_force": true, "errors": [{ "kind": "conflicted", "reason": "c has it" }] }]);
        assert_eq!(config_findings(&void)[0].message, "rejected: c has it");
        let missing = json!([{ "file": "VirtualService/a/b", "in_force": true, "errors": [{ "kind": "noService", "reason": "no Service a/c" }] }]);
        let found = config_findings(&missing);
        assert_eq!((found[0].severity, found[0].message.as_str()), (Severity::Warning, "no Service a/c"));
        let overridden = json!([{ "file": "FailoverPolicy/a/b", "in_force": true, "errors": [{ "kind": "overridden", "reason": "c is first" }] }]);
        assert_eq!(severities(&config_findings(&overridden)), [Severity::Note]);
        assert_eq!(
            severities(&config_findings(&json!([{ "file": "a", "in_force": true, "errors": [] }]))),
            [Severity::Ok]
        );
    }

    #[test]
    fn a_node_proxy_is_reported_once_for_all_its_pods() {
        use isthmus_access::ambient::generation::SERVED_BY_KEY;
        let pods = ["isthmus-node-a.isthmus-system", "web.shop", "left.shop"].map(String::from).into();
        let check = |is_connected: bool| {
            let name = "proxy.isthmus-node-a";
            let rows = serde_json::json!([
                { "name": name, "role": "nodeProxy", "connected": is_connected, "sent": 2, "acked": 1 },
                { "name": "web.shop", "connected": is_connected, "sent": 2, "acked": 1, SERVED_BY_KEY: name },
                { "name": "left.shop", "connected": false, SERVED_BY_KEY: name },
            ]);
            proxy_findings(&rows, &pods).into_iter().map(|finding| finding.message).collect::<Vec<_>>()
        };
        assert_eq!(check(true), ["the latest configuration is not applied yet by proxy.isthmus-node-a"]);
        assert_eq!(
            check(false),
            ["not connected to control, so they keep their last configuration: proxy.isthmus-node-a"]
        );
    }
}
