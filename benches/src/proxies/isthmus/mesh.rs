//! The plan and the files of one or two clusters, and how their processes are started.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use isthmus_localmesh::{
    address_plan::NetworkMode,
    config_files::{self, process_config},
    plan::{
        ClusterPlan, MESH_DOMAIN, Plan, Tuning, WorkloadPlan,
        process::{APPLICATION_PORT, Process as Planned},
        sidecar_name,
    },
    state::StateDir,
};
use isthmus_mesh::{ports, service_address};
use isthmus_runtime::parent_death;
use serde_json::{Value, json};

use super::Build;
use crate::{
    access_logs::AccessLog,
    case::WORKERS,
    counters::Counter,
    http::{self, Target},
    process::Process,
    proxies::set,
    workspace::Workspace,
};

/// Timeout until a cluster knows the service and its address.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The service of the workload `server`.
pub(super) const SERVICE: &str = "apiVersion: v1
kind: Service
metadata: {name: backend, namespace: bench}
spec:
  selector: {app: server}
  ports: [{name: http, port: 9080, targetPort: 9080}]
";

/// The service `backend`, and where its application listens.
pub(super) struct Service {
    /// The Service object.
    pub yaml: String,
    /// The address of the application.
    pub application: IpAddr,
}

/// Clusters with their files, from which processes are started.
pub(super) struct Mesh<'a> {
    build: &'a Build,
    plan: Plan,
    state: StateDir,
    directory: PathBuf,
}

impl<'a> Mesh<'a> {
    /// Writes the files of these clusters, without configuration.
    pub(super) fn prepare(workspace: &Workspace, build: &'a Build, clusters: Vec<ClusterPlan>) -> Result<Self> {
        let names: Vec<_> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
        let directory = workspace.empty_directory(&format!("{}-{}", build.name, names.join("-")))?;
        let tuning = Tuning { log: "warn".to_owned(), ..Tuning::default() };
        let plan = Plan { mesh: MESH_DOMAIN.parse()?, clusters, tuning, host: None };
        let state = StateDir::new(&directory.join("state"))?;
        config_files::internal::write_all(&plan, &state, None)?;
        for cluster in &plan.clusters {
            let examples = state.config_dir(&cluster.name);
            let emptied = fs::remove_dir_all(&examples).and_then(|()| fs::create_dir_all(&examples));
            emptied.context("cannot remove the configuration of the demo")?;
        }
        Ok(Self { build, plan, state, directory })
    }

    /// Writes the configuration of a cluster.
    pub(super) fn write_config(&self, cluster: &str, yaml: &str) -> Result<()> {
        let file = self.state.config_dir(&cluster.parse()?).join("backend.yaml");
        fs::write(&file, yaml).with_context(|| format!("cannot write {}", file.display()))
    }

    fn find_process(&self, cluster: &str, name: &str) -> Result<Planned> {
        let mut processes = self.plan.processes().into_iter();
        processes
            .find(|process| process.cluster.as_str() == cluster && process.name == name)
            .with_context(|| format!("the plan has no {name} in {cluster}"))
    }

    /// Where the admin endpoint of a process is.
    pub(super) fn admin(&self, cluster: &str, name: &str) -> Result<Target> {
        let address = SocketAddr::new(self.find_process(cluster, name)?.address, ports::ADMIN);
        Ok(Target { address, host: address.to_string() })
    }

    /// The request counter of a workload's sidecar.
    pub(super) fn sidecar_counter(&self, cluster: &str, workload: &str) -> Result<Counter> {
        let address = SocketAddr::new(self.find_process(cluster, &sidecar_name(workload))?.address, ports::METRICS);
        Ok(Counter::isthmus(Target { address, host: address.to_string() }))
    }

    /// Starts a process with its planned configuration, after `change` has modified it.
    pub(super) fn start(&self, cluster: &str, name: &str, change: impl FnOnce(&mut Value)) -> Result<Process> {
        let planned = self.find_process(cluster, name)?;
        let mut config = process_config::build(&self.plan, &self.state, &planned)
            .with_context(|| format!("no configuration for {name} of {cluster}"))?;
        change(&mut config);
        let name = planned.full_name();
        let path = self.directory.join(format!("{name}.yaml"));
        // JSON is YAML.
        fs::write(&path, config.to_string()).with_context(|| format!("cannot write {}", path.display()))?;
        let mut command = Command::new(&self.build.binary);
        command
            .args([planned.role.subcommand(), "--config"])
            .arg(&path)
            .env(parent_death::PARENT_PID_VAR, std::process::id().to_string());
        Process::start(&name, &self.directory, &mut command)
    }

    /// Starts the sidecar of a workload.
    pub(super) fn start_sidecar(
        &self,
        cluster: &str,
        workload: &str,
        change: impl FnOnce(&mut Value),
    ) -> Result<Process> {
        self.start(cluster, &sidecar_name(workload), |config| {
            set(config, "workers", json!(WORKERS));
            change(config);
        })
    }

    /// Starts the sidecar of the workload `client`, with an access log.
    pub(super) fn start_logging_client(&self, cluster: &str) -> Result<Process> {
        self.start_sidecar(cluster, "client", |config| self.enable_access_log(config, "client"))
    }

    /// Starts the sidecar of the workload `server`, with an access log.
    pub(super) fn start_logging_server(&self, cluster: &str, service: &Service) -> Result<Process> {
        self.start_sidecar(cluster, "server", |config| {
            self.enable_access_log(config, "server");
            set(config, "application", json!(service.application));
            set(config, "probe", json!(APPLICATION_PORT));
        })
    }

    fn enable_access_log(&self, config: &mut Value, workload: &str) {
        set(config, "access_log", json!({ "format": "text", "path": self.access_log(workload).0 }));
    }

    /// The access log of a workload's sidecar.
    pub(super) fn access_log(&self, workload: &str) -> AccessLog {
        AccessLog(self.directory.join(format!("{workload}.access.log")))
    }

    /// Where a cluster's gateway listens for other clusters.
    pub(super) fn gateway_address(&self, cluster: &str) -> Result<SocketAddr> {
        Ok(SocketAddr::new(self.find_process(cluster, "gateway")?.address, ports::GATEWAY))
    }

    /// Waits until the sidecar of a workload has a resource.
    pub(super) fn wait_for_resource(&self, cluster: &str, workload: &str, key: &str) -> Result<()> {
        let (sidecar, deadline) = (self.admin(cluster, &sidecar_name(workload))?, Instant::now() + START_TIMEOUT);
        while !http::get(&sidecar, "/config_dump").is_ok_and(|dump| dump.contains(key)) {
            if Instant::now() > deadline {
                bail!("the sidecar of {workload} did not get {key} within {START_TIMEOUT:?}");
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Waits until control has assigned an address to the service, and returns where a workload's sidecar listens for
    /// it. `check` fails if a process has exited.
    pub(super) fn wait_for_service_address(
        &self,
        cluster: &str,
        workload: &str,
        mut check: impl FnMut() -> Result<()>,
    ) -> Result<SocketAddr> {
        let workload = self.find_process(cluster, &sidecar_name(workload))?.address;
        let control = self.admin(cluster, "control")?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            check()?;
            let response = http::get(&control, "/api/services").unwrap_or_default();
            let index = parse_address_index(&response);
            if let Some(ip) = index.and_then(|index| service_address::on_workload(workload, index)) {
                return Ok((ip, APPLICATION_PORT).into());
            }
            if Instant::now() > deadline {
                bail!(
                    "control returned no address for the service within {START_TIMEOUT:?}; its last response: \
                     {response}"
                );
            }
            thread::sleep(Duration::from_millis(50));
        }
    }
}

/// The `address_index` of the service, from a response with headers and body.
fn parse_address_index(response: &str) -> Option<u16> {
    let (_, body) = response.split_once("\r\n\r\n")?;
    let rows: Vec<Value> = serde_json::from_str(body).ok()?;
    let row = rows.iter().find(|row| row.get("service").and_then(Value::as_str) == Some("bench/backend"))?;
    u16::try_from(row.get("address_index")?.as_u64()?).ok()
}

/// Plans a cluster with these workloads, in a region and a zone of its own.
pub(super) fn cluster(name: &str, number: u8, workloads: &[&str]) -> Result<ClusterPlan> {
    let zone = format!("{name}-a");
    let workload = |(index, name): (u8, &&str)| WorkloadPlan {
        name: (*name).to_owned(),
        index,
        namespace: "bench".to_owned(),
        service_account: (*name).to_owned(),
        zone: zone.clone(),
        labels: [("app".to_owned(), (*name).to_owned())].into(),
        app: None,
    };
    Ok(ClusterPlan {
        name: name.parse()?,
        number,
        network_mode: NetworkMode::Loopback,
        region: name.to_owned(),
        zones: vec![zone.clone()],
        gateways: 1,
        workloads: (1..).zip(workloads).map(workload).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_is_found_in_the_response_of_control() {
        let rows =
            json!([{ "service": "a/b", "address_index": 16 }, { "service": "bench/backend", "address_index": 17 }]);
        assert_eq!(parse_address_index(&format!("HTTP/1.1 200 OK\r\n\r\n{rows}")), Some(17));
        assert_eq!(parse_address_index("HTTP/1.1 200 OK\r\n\r\n[]"), None);
    }

    #[test]
    fn a_cluster_has_control_a_gateway_and_the_sidecars_of_its_workloads() {
        let plan = cluster("bench", 202, &["client", "server"]).unwrap();
        let names: Vec<_> = plan.processes().into_iter().map(|process| process.name).collect();
        assert_eq!(names, ["control", "federation", "gateway", "client.sidecar", "server.sidecar"]);
    }
}
