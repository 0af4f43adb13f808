//! `isthmus status` on Kubernetes: the mesh's workloads and sidecars with their readiness and image. `isthmus check`
//! finds the causes of problems.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use futures_util::future::join_all;
use isthmus_access::{
    json::{has_condition, list_at, text_at},
    pods::{has_ended, sidecar_image},
    target::{ControlPlane, MeshTarget},
};
use isthmus_check::internal::{WaitingSidecar, find_waiting_sidecars};
use isthmus_dashboard::api::{
    Level,
    overview::{Mesh, Situation},
};
use isthmus_install::{
    cluster::KubernetesCluster,
    release,
    rollout::{self, SystemObjects},
};
use isthmus_kubernetes::kubectl::reference::ObjectKind;
use isthmus_output::{
    OutputArgs,
    internal::Layout,
    table::{self, Column, field},
};
use serde_json::{Value, json};

use crate::dashboard::{headline, healthy::Healthy, links, public_names};

/// The component in the row of control.
const CONTROL: &str = "Deployment isthmus-control";
/// The component in the rows of sidecars.
const SIDECARS: &str = "pods with a sidecar";

const COLUMNS: [Column; 5] = [
    ("CLUSTER", |row| field(row, "cluster")),
    ("COMPONENT", |row| field(row, "what")),
    ("READY", |row| format!("{}/{}", field(row, "ready"), field(row, "wanted"))),
    ("IMAGE", |row| field(row, "image")),
    ("PROBLEM", |row| field(row, "missing")),
];

/// # Errors
/// If a cluster cannot be reached, or has no mesh.
pub async fn run(target: &MeshTarget, output: OutputArgs) -> Result<()> {
    let mut rows = vec![];
    for (context, cluster) in KubernetesCluster::connect_all(target).await? {
        let found = read_rows(&cluster).await;
        rows.extend(match context {
            Some(context) => found.with_context(|| format!("in context {context}"))?,
            None => found?,
        });
    }
    let controls = answering_controls(target).await;
    let answering: Vec<_> = controls.iter().map(|control| control.cluster.clone()).collect();
    let silent = mark_silent_control(&mut rows, &answering);
    let mesh = headline::find_among(&controls).await;
    let situation = situation(mesh.as_ref(), &silent, &rows);
    if !output.is_table() {
        add_view(&mut rows, mesh.as_ref(), &situation)?;
        return table::print(&Value::Array(rows), output, &COLUMNS);
    }
    headline::print(&situation, &tables(mesh.as_ref(), rows, Healthy::as_asked())?);
    Ok(())
}

fn tables(mesh: Option<&Mesh>, rows: Vec<Value>, mut healthy: Healthy) -> Result<String> {
    let is_healthy = |row: &Value| text_at(row, "/missing").is_empty() && row.get("ready") == row.get("wanted");
    let rows = healthy.select(rows, ["component", "components"], is_healthy);
    let mut text = String::new();
    if let Some(mesh) = mesh {
        text += &links::render(mesh, &mut healthy);
        text += &public_names::render(mesh, &mut healthy);
    }
    let counts = healthy.line();
    if !rows.is_empty() || counts.is_empty() {
        text += &Layout::ALL.optional(&["IMAGE"]).note("PROBLEM").render(&Value::Array(rows), &COLUMNS)?;
        text += if counts.is_empty() { "\n" } else { "\n\n" };
    }
    Ok(text + &counts)
}

/// Returns what control says, corrected by what only Kubernetes knows. `silent` has the clusters whose control does not
/// answer.
fn situation(mesh: Option<&Mesh>, silent: &[String], rows: &[Value]) -> Situation {
    let Some(mesh) = mesh else {
        let mut unknown = Situation::default();
        unknown.level = Level::Warning;
        unknown.headline = if silent.is_empty() {
            "The control plane gives no summary, so the state of the mesh is not known.".to_owned()
        } else {
            format!(
                "The control plane does not answer in {}, so the state of the mesh is not known.",
                silent.join(", ")
            )
        };
        unknown.detail = "The table shows what Kubernetes last saw. `isthmus check` looks for the cause.".to_owned();
        return unknown;
    };
    let mut situation = mesh.summary.clone();
    let waiting = rows.iter().find(|row| text_at(row, "/what") == SIDECARS && !text_at(row, "/missing").is_empty());
    if let Some(row) = waiting.filter(|_| situation.level < Level::Warning) {
        let cluster = text_at(row, "/cluster");
        situation.level = Level::Warning;
        situation.headline = format!("A sidecar in {cluster} cannot reach the control plane.");
        situation.detail = format!("In {cluster}, {}. `isthmus check` looks for the cause.", text_at(row, "/missing"));
    }
    situation
}

/// Adds the situation and the public zones to the row of the control plane that has described the mesh. They cannot be at
/// the top of the document, as on a host, because that is a list.
fn add_view(rows: &mut [Value], mesh: Option<&Mesh>, situation: &Situation) -> Result<()> {
    let Some(mesh) = mesh else { return Ok(()) };
    let is_observer = |row: &&mut Value| text_at(row, "/what") == CONTROL && text_at(row, "/cluster") == mesh.observer;
    if let Some(fields) = rows.iter_mut().find(is_observer).and_then(Value::as_object_mut) {
        fields.insert("summary".into(), serde_json::to_value(situation)?);
        if !mesh.public_zones.is_empty() {
            fields.insert("public_zones".into(), serde_json::to_value(&mesh.public_zones)?);
        }
    }
    Ok(())
}

async fn answering_controls(target: &MeshTarget) -> Vec<ControlPlane> {
    let MeshTarget::Kubernetes(kubernetes) = target else { return vec![] };
    let controls = kubernetes.contexts().iter().map(|context| kubernetes.control_plane(context));
    join_all(controls).await.into_iter().flatten().collect()
}

/// Adds a problem to the row of each control that does not answer, and returns their clusters. Kubernetes shows pods as ready
/// for some time after their node has failed.
fn mark_silent_control(rows: &mut [Value], answering: &[String]) -> Vec<String> {
    let mut silent = vec![];
    for row in rows.iter_mut().filter(|row| text_at(row, "/what") == CONTROL) {
        let cluster = text_at(row, "/cluster").to_owned();
        if answering.contains(&cluster) {
            continue;
        }
        silent.push(cluster);
        if let Some(problem) = row.get_mut("missing").filter(|problem| problem.is_null()) {
            *problem = "it does not answer".into();
        }
    }
    silent
}

async fn read_rows(cluster: &KubernetesCluster) -> Result<Vec<Value>> {
    let Some(config_map) = cluster.objects.find(&release::config_map()).await? else {
        bail!("the mesh is not installed in this cluster; run `isthmus install --cluster NAME`");
    };
    let pods = cluster.objects.list(&ObjectKind::new("v1", "Pod"), None, "").await?;
    let waiting = find_waiting_sidecars(&cluster.objects, &pods).await;
    Ok(rows(text_at(&config_map, "/data/cluster"), &cluster.system_objects().await?, &pods, &waiting))
}

/// Returns one row for each workload of the mesh, and one for each image of sidecars.
fn rows(cluster: &str, system: &SystemObjects, pods: &[Value], waiting: &[WaitingSidecar]) -> Vec<Value> {
    let workload_row = |workload: &Value| {
        let containers = list_at(workload, "/spec/template/spec/containers");
        json!({
            "cluster": cluster,
            "what": rollout::kind_and_name(workload),
            "ready": rollout::ready_pods(workload),
            "wanted": rollout::desired_pods(workload),
            "image": containers.first().map_or("", |container| text_at(container, "/image")),
            "missing": rollout::unready_reason(workload, system).or_else(|| rollout::caveat(workload, system)),
        })
    };
    let mut by_image = BTreeMap::<_, Vec<_>>::new();
    for pod in pods.iter().filter(|pod| !has_ended(pod)) {
        if let Some(image) = sidecar_image(pod) {
            by_image.entry(image).or_default().push(pod);
        }
    }
    let sidecar_rows = by_image.into_iter().map(|(image, pods)| {
        let waiting = waiting.iter().find(|sidecar| pods.iter().any(|pod| sidecar.is_of(pod)));
        json!({
            "cluster": cluster,
            "what": SIDECARS,
            "ready": pods.iter().filter(|pod| has_condition(pod, "Ready")).count(),
            "wanted": pods.len(),
            "image": image,
            "missing": waiting.map(ToString::to_string),
        })
    });
    system.workloads.iter().map(workload_row).chain(sidecar_rows).collect()
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router, http::Uri, routing::get};
    use isthmus_kubernetes::kubectl::kubeconfig;
    use tokio::net::TcpListener;

    use super::*;

    /// Starts an API server with these pods, and connects to it. Only the sidecar of `shop/stuck` has a log.
    async fn fake_cluster(pods: Value) -> KubernetesCluster {
        let list = |items: Value| Json(json!({ "apiVersion": "v1", "kind": "List", "metadata": {}, "items": items }));
        let config_map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "isthmus" }, "data": { "cluster": "east" },
        });
        let log = async |uri: Uri| {
            assert!(uri.query().unwrap().contains("container=isthmus-proxy"), "{uri}");
            r#"2027-01-04T16:00:00Z  INFO waiting for the CA ca="control:15012" reason="timed out""#
        };
        let routes = Router::new()
            .route("/api/v1/namespaces/isthmus-system/configmaps/isthmus", get(Json(config_map)))
            .route("/api/v1/pods", get(list(pods)))
            .route("/api/v1/namespaces/shop/pods/stuck/log", get(log))
            .fallback(get(list(json!([]))));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = json!({
            "current-context": "east",
            "contexts": [{ "name": "east", "context": { "cluster": "east", "user": "ann" } }],
            "clusters": [{ "name": "east", "cluster": { "server": format!("http://{}", listener.local_addr().unwrap()) } }],
            "users": [{ "name": "ann", "user": {} }],
        });
        tokio::spawn(axum::serve(listener, routes).into_future());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, config.to_string()).unwrap();
        KubernetesCluster::new(kubeconfig::client(Some(file.path()), None).await.unwrap())
    }

    #[tokio::test]
    async fn a_sidecar_that_cannot_reach_control_is_a_problem_with_its_own_reason() {
        let pod = |name: &str, is_ready: bool, started_at: &str| {
            let state = json!({ "running": { "startedAt": started_at } });
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "namespace": "shop" },
                "spec": { "initContainers": [{ "name": "isthmus-proxy", "image": "i:1" }] },
                "status": { "initContainerStatuses": [{ "name": "isthmus-proxy", "ready": is_ready, "state": state }] },
            })
        };
        let pods = json!([
            pod("ready", true, "2027-01-04T15:00:00Z"),
            pod("starting", false, "2027-01-04T16:09:00Z"),
            pod("stuck", false, "2027-01-04T16:00:00Z"),
        ]);
        let rows = read_rows(&fake_cluster(pods).await).await.unwrap();
        let reason = "the sidecar of shop/stuck cannot reach the control plane at control:15012: timed out; 1 other \
            sidecar there is not ready";
        assert_eq!(rows[0]["missing"], reason);
        let mut mesh = Mesh::default();
        mesh.summary.level = Level::Ok;
        let corrected = situation(Some(&mesh), &[], &rows);
        assert_eq!(corrected.level, Level::Warning);
        assert_eq!(corrected.headline, "A sidecar in east cannot reach the control plane.");
        assert!(corrected.detail.contains(reason), "{}", corrected.detail);
        mesh.summary.level = Level::Critical;
        assert_eq!(situation(Some(&mesh), &[], &rows), mesh.summary);
    }

    #[test]
    fn the_json_has_the_situation_and_the_public_zones_in_the_row_of_the_control_that_answered() {
        let row = |cluster: &str| json!({ "cluster": cluster, "what": CONTROL });
        let mut rows = ["east", "west"].map(row);
        let zone = json!({ "zone": "edge.test", "ttl_ms": 1000, "name_servers": [], "names": [] });
        let mut mesh = Mesh::default();
        mesh.observer = "west".into();
        mesh.summary.headline = "All is well.".into();
        mesh.public_zones = vec![serde_json::from_value(zone).unwrap()];
        add_view(&mut rows, Some(&mesh), &mesh.summary).unwrap();
        assert_eq!(rows[0], row("east"));
        assert_eq!(rows[1]["public_zones"][0]["zone"], "edge.test");
        assert_eq!(rows[1]["summary"]["headline"], "All is well.");
    }

    #[test]
    fn a_control_that_is_ready_and_does_not_answer_is_a_problem() {
        let row = |cluster: &str| json!({ "cluster": cluster, "what": "Deployment isthmus-control", "missing": null });
        let mut rows = ["east", "west"].map(row);
        assert_eq!(mark_silent_control(&mut rows, &["east".to_owned()]), ["west"]);
        assert_eq!(rows[0], row("east"));
        assert_eq!(rows[1]["missing"], "it does not answer");
    }

    #[test]
    fn workloads_are_listed_and_sidecars_grouped_by_image() {
        let workload = json!({
            "kind": "Deployment", "metadata": { "name": "isthmus-control" },
            "spec": { "replicas": 2, "template": { "spec": { "containers": [{ "image": "i:2" }] } } },
            "status": { "updatedReplicas": 2, "readyReplicas": 1, "replicas": 2 },
        });
        let pod = |image: &str, ready: &str, phase: &str| {
            json!({
                "spec": { "initContainers": [{ "name": "isthmus-proxy", "image": image }] },
                "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": ready }] },
            })
        };
        let pods = [
            pod("i:1", "True", "Running"),
            pod("i:2", "False", "Pending"),
            pod("i:1", "False", "Succeeded"),
            json!({}),
        ];
        let rows =
            rows("us-east", &SystemObjects { workloads: vec![workload], ..SystemObjects::default() }, &pods, &[]);
        let table = table::render(&Value::Array(rows), &COLUMNS).unwrap();
        let lines: Vec<Vec<_>> = table
            .lines()
            .map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect())
            .collect();
        assert_eq!(lines[1], ["us-east", "Deployment isthmus-control", "1/2", "i:2", "1 of 2 replicas are ready"]);
        assert_eq!(lines[2], ["us-east", "pods with a sidecar", "1/1", "i:1", "-"]);
        assert_eq!(lines[3], ["us-east", "pods with a sidecar", "0/1", "i:2", "-"]);
        assert_eq!(lines.len(), 4);
    }
}
