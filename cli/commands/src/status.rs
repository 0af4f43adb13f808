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
use isthmus_dashboard::api::{Level, overview::Situation};
use isthmus_install::{
    cluster::KubernetesCluster,
    release,
    rollout::{self, SystemObjects},
};
use isthmus_kubernetes::kubectl::reference::ObjectKind;
use isthmus_output::{
    OutputArgs,
    table::{self, Column, field},
};
use serde_json::{Value, json};

use crate::dashboard::{headline, links, public_names};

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
    if !output.is_table() {
        return table::print(&Value::Array(rows), output, &COLUMNS);
    }
    let mesh = headline::find_among(&controls).await;
    let mut tables = mesh.as_ref().map(links::render).unwrap_or_default();
    tables += &mesh.as_ref().map(public_names::render).unwrap_or_default();
    tables += &(table::render(&Value::Array(rows), &COLUMNS)? + "\n");
    let mut unknown = Situation::default();
    unknown.level = Level::Warning;
    unknown.headline = if silent.is_empty() {
        "Control gives no summary, so the state of the mesh is not known.".to_owned()
    } else {
        format!("Control does not answer in {}, so the state of the mesh is not known.", silent.join(", "))
    };
    unknown.detail = "The table shows what Kubernetes last saw. `isthmus check` looks for the cause.".to_owned();
    headline::print_with(Some(mesh.as_ref().map_or(&unknown, |mesh| &mesh.summary)), &tables);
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
    for row in rows.iter_mut().filter(|row| text_at(row, "/what") == "Deployment isthmus-control") {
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
    Ok(rows(text_at(&config_map, "/data/cluster"), &cluster.system_objects().await?, &pods))
}

/// Returns one row for each workload of the mesh, and one for each image of sidecars.
fn rows(cluster: &str, system: &SystemObjects, pods: &[Value]) -> Vec<Value> {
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
    let mut sidecars = BTreeMap::<&str, (u64, u64)>::new();
    for pod in pods.iter().filter(|pod| !has_ended(pod)) {
        if let Some(image) = sidecar_image(pod) {
            let (ready, total) = sidecars.entry(image).or_default();
            (*ready, *total) = (*ready + u64::from(has_condition(pod, "Ready")), *total + 1);
        }
    }
    let sidecar_rows = sidecars.into_iter().map(|(image, (ready, wanted))| {
        json!({ "cluster": cluster, "what": "pods with a sidecar", "ready": ready, "wanted": wanted, "image": image, "missing": null })
    });
    system.workloads.iter().map(workload_row).chain(sidecar_rows).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let rows = rows("us-east", &SystemObjects { workloads: vec![workload], ..SystemObjects::default() }, &pods);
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
