//! The mesh in which scenarios run: clients in us-west, servers in eu-west and us-east. It is reset before each
//! scenario.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::ensure;
use http::{Request, header};
use isthmus_client::admin;
use isthmus_localmesh::plan::{ClusterPlan, Plan, WorkloadPlan, bookinfo};
use serde_json::{Value, json};

use crate::{
    matrix::{network, scenario::Environment},
    support::{RunningMesh, eventually},
};

/// Timeout for everything that must happen eventually.
pub const TIMEOUT: Duration = Duration::from_secs(90);
/// The cluster whose clients send requests.
pub const CLIENT_CLUSTER: &str = "us-west";
/// The cluster that serves ratings first: as near as us-east, and before it in alphabetical order.
pub const NEAREST: &str = "eu-west";
/// The cluster that serves ratings next.
pub const FALLBACK: &str = "us-east";
/// A cluster with only control and a voting member.
pub const WITNESS: &str = "witness";
/// Pairs of clusters that must see each other.
const CLUSTER_PAIRS: [(&str, &str); 6] = [
    (CLIENT_CLUSTER, NEAREST),
    (CLIENT_CLUSTER, FALLBACK),
    (NEAREST, FALLBACK),
    (FALLBACK, NEAREST),
    (NEAREST, CLIENT_CLUSTER),
    (FALLBACK, CLIENT_CLUSTER),
];
/// File name of the policy that scenarios write.
const POLICY: &str = "scenario.yaml";

/// The mesh of one environment.
pub struct TestMesh {
    pub mesh: RunningMesh,
    pub environment: Environment,
    /// True if a cluster was ejected since the controls started.
    had_ejection: AtomicBool,
}

impl TestMesh {
    pub async fn start(environment: Environment) -> Self {
        let mesh = match environment {
            Environment::Processes => {
                let mut plan = bookinfo::plan(3, 180).expect("the demo's plan");
                // In an unoptimised build many requests are in flight when an endpoint dies; after two deaths in a row,
                // some would run out of retries.
                let reviews = u8::from(!cfg!(debug_assertions));
                for (name, app, extra) in [(NEAREST, "ratings", 2), (CLIENT_CLUSTER, "reviews", reviews)] {
                    let cluster = plan
                        .clusters
                        .iter_mut()
                        .find(|workload| workload.name.as_str() == name)
                        .expect("the cluster exists");
                    add_endpoints(cluster, app, extra);
                }
                start_with_voting_witness(plan).await
            }
            Environment::Network => RunningMesh::start_wan_demo(190).await,
            Environment::Transit => {
                let plan = bookinfo::with_namespaces(bookinfo::plan(3, 193).expect("the demo's plan"));
                let transit = network::FALLBACK.parse().expect("a valid name");
                RunningMesh::start_plan(plan.with_transit(&[transit]).expect("the cluster exists")).await
            }
        };
        Self { mesh, environment, had_ejection: AtomicBool::new(false) }
    }

    pub async fn stop(self) {
        self.mesh.supervisor.stop().await;
    }

    /// Starts all processes that are down.
    pub fn start_all(&self) {
        let plan = &self.mesh.plan;
        plan.clusters.iter().for_each(|cluster| self.mesh.start(cluster.name.as_str(), &[]));
    }

    /// Removes all faults, operations and policies, and waits until all clusters are healthy.
    pub async fn reset(&self) {
        let has_network = self.environment != Environment::Processes;
        if has_network {
            self.mesh.heal();
        }
        for cluster in [NEAREST, FALLBACK, CLIENT_CLUSTER] {
            let control = self.mesh.control(cluster);
            eventually("control responds", TIMEOUT, || async { admin::get_json(control, "/version").await.map(drop) })
                .await;
            for operation in self.rows(cluster, "/api/verbs").await {
                if operation["writer"] == cluster {
                    self.cancel_operation(cluster, operation["name"].as_str().unwrap()).await;
                }
            }
            self.remove_policy(cluster).await;
        }
        if has_network {
            self.return_to_quic().await;
        }
        for (from, to) in CLUSTER_PAIRS {
            self.mesh.wait_for_health(from, to, "alive", TIMEOUT).await;
        }
        if self.had_ejection.swap(false, Ordering::Relaxed) {
            self.restart_controls().await;
        }
        let first = if has_network { network::NEAREST } else { NEAREST };
        self.wait_until_served_by(first, 1.0).await;
    }

    /// Restarts the gateways if a link has failed. They would return to QUIC by themselves, but each failure within minutes
    /// doubles the time until they do.
    async fn return_to_quic(&self) {
        let mut has_failed = self.had_ejection.load(Ordering::Relaxed);
        for (from, to) in CLUSTER_PAIRS {
            let status = self.mesh.cluster_status(from, to).await.unwrap_or_default();
            has_failed |= status["transport"] == "tcp" || status["transport"] == "transit";
        }
        if has_failed {
            self.restart_gateways().await;
        }
        for (from, to) in CLUSTER_PAIRS {
            self.wait_for_transport(from, to, "quic").await;
        }
    }

    /// Kills all gateways and starts them again, so that none knows anything about its links.
    pub async fn restart_gateways(&self) {
        for cluster in [NEAREST, FALLBACK, CLIENT_CLUSTER] {
            self.mesh.kill(cluster, &["gateway"]).await;
        }
        self.start_all();
        for cluster in [NEAREST, FALLBACK, CLIENT_CLUSTER] {
            self.mesh.wait_ready(cluster, "gateway").await;
        }
        self.record_ejection(true);
    }

    /// Waits until this transport carries new streams from one cluster to another.
    pub async fn wait_for_transport(&self, from: &str, to: &str, transport: &str) {
        eventually(&format!("{from} reaches {to} by {transport}"), TIMEOUT, || async {
            let status = self.mesh.cluster_status(from, to).await?;
            ensure!(status["transport"] == transport && status["paths"][0]["state"] == "up", "{status}");
            Ok(())
        })
        .await;
    }

    /// Records whether a cluster was ejected during a scenario.
    pub fn record_ejection(&self, ejected: bool) {
        self.had_ejection.fetch_or(ejected, Ordering::Relaxed);
    }

    /// Restarts all controls. Each further ejection within minutes delays the recovery, so one scenario would affect
    /// the next; a new control has no history.
    async fn restart_controls(&self) {
        for cluster in [NEAREST, FALLBACK, CLIENT_CLUSTER] {
            self.mesh.kill(cluster, &["control"]).await;
            self.mesh.start(cluster, &["control"]);
        }
        for (from, to) in CLUSTER_PAIRS {
            eventually(&format!("{from} has a path and heartbeats from {to}"), TIMEOUT, || async {
                let status = self.mesh.cluster_status(from, to).await?;
                ensure!(status["why"] == "the path is up and heartbeats arrive", "{status}");
                Ok(())
            })
            .await;
        }
    }

    /// Waits until `share` of the requests for ratings goes to this cluster, with its full share.
    pub async fn wait_until_served_by(&self, cluster: &str, share: f64) {
        eventually(&format!("{CLIENT_CLUSTER} sends {share} of ratings to {cluster}"), TIMEOUT, || async {
            let row = self.service_cluster("bookinfo/ratings", cluster).await?;
            let actual = row["part"].as_f64().unwrap_or_default();
            ensure!((actual - share).abs() < 0.01, "{row}");
            Ok(())
        })
        .await;
    }

    /// Returns the row of a cluster in the failover status of a service.
    pub async fn service_cluster(&self, service: &str, cluster: &str) -> anyhow::Result<Value> {
        let rows = admin::get_json(self.mesh.control(CLIENT_CLUSTER), "/api/failover").await?;
        let row = rows.as_array().and_then(|rows| rows.iter().find(|row| row["service"] == service));
        let clusters = row.and_then(|row| row["places"].as_array());
        let row = clusters.and_then(|rows| rows.iter().find(|row| row["cluster"] == cluster));
        row.cloned().ok_or_else(|| anyhow::anyhow!("{cluster} does not serve {service}: {rows}"))
    }

    pub async fn rows(&self, cluster: &str, path: &str) -> Vec<Value> {
        let rows = admin::get_json(self.mesh.control(cluster), path).await.expect("control responds");
        rows.as_array().cloned().unwrap_or_default()
    }

    /// Starts an operation in a cluster and returns the response of control.
    pub async fn start_operation(&self, cluster: &str, action: Value) -> Value {
        let operation = json!({ "deed": action, "by": "the failover matrix", "reason": "a scenario", "for": "1h" });
        let response =
            admin::post_json(self.mesh.control(cluster), "/api/verbs", &operation, Duration::from_secs(10)).await;
        response.expect("control accepts the operation")
    }

    pub async fn cancel_operation(&self, cluster: &str, name: &str) {
        let control = self.mesh.control(cluster);
        let request = Request::delete(format!("/api/verbs/{name}"))
            .header(header::HOST, control.to_string())
            .body(Default::default())
            .unwrap();
        let response = admin::send_request(control, request, Duration::from_secs(10)).await.expect("control responds");
        assert!(response.status.is_success(), "{name}: {}", String::from_utf8_lossy(&response.body));
    }

    /// Writes a FailoverPolicy for ratings and waits until it applies to the client's cluster.
    pub async fn apply_policy(&self, cluster: &str, spec: &str) {
        self.write_policy(cluster, "scenario", spec);
        self.wait_for_policy(true).await;
    }

    /// On loopback, the load of the machine would decide which cluster is the nearest. So tests name that cluster in a
    /// policy of [`FALLBACK`]. A benchmark has an idle machine, and measures the mesh without a policy.
    fn names_the_nearest(&self, cluster: &str) -> bool {
        cfg!(debug_assertions) && self.environment == Environment::Processes && cluster == FALLBACK
    }

    fn write_policy(&self, cluster: &str, name: &str, spec: &str) {
        let mut text = format!(
            "apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {{name: {name}, namespace: bookinfo}}\n\
             spec:\n  services: {{names: [ratings]}}\n{spec}"
        );
        if self.names_the_nearest(cluster) {
            text += &format!("  tiers: [{{clusters: [{NEAREST}]}}]\n");
        }
        std::fs::write(self.mesh.config_dir(cluster).join(POLICY), text).expect("the policy is written");
    }

    /// Deletes the scenario's policy, if there is one, and waits until it no longer applies.
    pub async fn remove_policy(&self, cluster: &str) {
        let file = self.mesh.config_dir(cluster).join(POLICY);
        if self.names_the_nearest(cluster) {
            self.write_policy(cluster, "order", "");
            self.wait_for_policy(false).await;
        } else if file.exists() {
            std::fs::remove_file(file).expect("the policy is deleted");
            self.wait_for_policy(false).await;
        }
    }

    async fn wait_for_policy(&self, expected: bool) {
        eventually("the change of the policy takes effect", TIMEOUT, || async {
            let rows = self.rows(CLIENT_CLUSTER, "/api/failover").await;
            let row = rows.iter().find(|row| row["service"] == "bookinfo/ratings").cloned().unwrap_or_default();
            let applies = row["policies"][0].as_str().is_some_and(|policy| policy.contains("scenario"));
            ensure!(applies == expected, "{row}");
            Ok(())
        })
        .await;
    }

    /// Makes an application respond slowly or with errors; `{}` ends the fault.
    pub async fn inject_fault(&self, cluster: &str, app: &str, fault: Value) {
        let plan = self.mesh.cluster(cluster);
        for workload in plan.workloads.iter().filter(|workload| workload.app.as_deref() == Some(app)) {
            let address = std::net::SocketAddr::new(plan.address_of(workload), 9080);
            admin::post_json(address, "/fault", &fault, Duration::from_secs(10))
                .await
                .expect("the application listens");
        }
    }

    /// Names of a cluster's applications of this kind, without their sidecars.
    pub fn applications(&self, cluster: &str, app: &str) -> Vec<String> {
        let workloads = self.mesh.cluster(cluster).workloads.iter();
        workloads
            .filter(|workload| workload.app.as_deref() == Some(app))
            .map(|workload| format!("{}.app", workload.name))
            .collect()
    }
}

/// The votes go to the first members that have the log. If the witness is slow, the next cluster overtakes it, and the mesh
/// has to begin again.
async fn start_with_voting_witness(plan: Plan) -> RunningMesh {
    const ATTEMPTS: usize = 4;
    let plan = with_voting_witness(plan);
    for _ in 0..ATTEMPTS {
        let mesh = RunningMesh::start_plan(plan.clone()).await;
        if !voters(&mesh).await.contains(&json!(NEAREST)) {
            return mesh;
        }
        mesh.supervisor.stop().await;
    }
    panic!("{NEAREST} got a vote in each of {ATTEMPTS} meshes");
}

/// Waits until the mesh has three voters, and returns their clusters.
async fn voters(mesh: &RunningMesh) -> Vec<Value> {
    let read = async || {
        let status = admin::get_json(mesh.member(FALLBACK), "/status").await?;
        let voters = status["voters"].as_array().cloned().unwrap_or_default();
        ensure!(voters.len() == 3, "{status}");
        Ok(voters)
    };
    eventually("three members vote", TIMEOUT, || async { read().await.map(drop) }).await;
    read().await.expect("the voters stay")
}

/// Adds a witness before the first cluster, so that it votes instead. Without the other two voters there is no quorum,
/// but two members keep running, between which endpoint updates can flow.
fn with_voting_witness(plan: Plan) -> Plan {
    let mut plan = bookinfo::with_witness(plan).expect("a valid name");
    let position = |plan: &Plan, name: &str| plan.clusters.iter().position(|one| one.name.as_str() == name);
    let (witness, first) =
        (position(&plan, WITNESS).expect("the cluster exists"), position(&plan, NEAREST).expect("the cluster exists"));
    plan.clusters.swap(witness, first);
    plan
}

/// Adds endpoints of an application.
fn add_endpoints(cluster: &mut ClusterPlan, app: &str, count: u8) {
    let workload = cluster
        .workloads
        .iter()
        .find(|workload| workload.app.as_deref() == Some(app))
        .expect("the cluster has the application")
        .clone();
    for count in 1..=count {
        let index = cluster.workloads.iter().map(|workload| workload.index).max().unwrap_or_default() + 1;
        cluster.workloads.push(WorkloadPlan { name: format!("{app}-more-{count}"), index, ..workload.clone() });
    }
}
