//! A real cluster: control, member, gateway and one sidecar, which is the endpoint of all its services.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    net::{IpAddr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use isthmus_benches::process::Process;
use isthmus_client::{admin, federation};
use isthmus_federation::{Timing, backup, state::State};
use isthmus_localmesh::{
    address_plan::NetworkMode,
    config_files::{self, process_config},
    plan::{
        ClusterPlan, MESH_DOMAIN, Plan, Tuning, WorkloadPlan,
        process::{APPLICATION_PORT, Role},
    },
    state::StateDir,
};
use isthmus_mesh::ports;
use isthmus_runtime::parent_death::PARENT_PID_VAR;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{mirror::cluster_name, network};

/// The service whose endpoint comes and goes. The checks leave it out.
const CHANGING: &str = "changing";

pub struct Cluster {
    pub name: String,
    pub gateway: IpAddr,
    /// Control, the member, the gateway and the sidecar.
    pub processes: RefCell<Vec<Process>>,
    plan: ClusterPlan,
    services: u32,
    binary: PathBuf,
    directory: PathBuf,
    config_dir: PathBuf,
}

#[derive(Deserialize)]
struct ServiceRow {
    service: String,
    local_usable: u64,
    remote_usable: BTreeMap<String, u64>,
}

impl Cluster {
    pub fn start(binary: &Path, directory: &Path, index: u8, services: u32, workers: u32) -> Result<Self> {
        let name = cluster_name(index);
        let cluster = plan(&name, index + 1)?;
        // The member's defaults are those of the chart.
        let Timing { heartbeat_ms, election_min_ms, election_max_ms } = Timing::default();
        let tuning = Tuning { heartbeat_ms, election_ms: (election_min_ms, election_max_ms), ..Tuning::default() };
        let plan = Plan { mesh: MESH_DOMAIN.parse()?, clusters: vec![cluster.clone()], tuning, host: None };
        let directory = directory.join(&name);
        let state = StateDir::new(&directory)?;
        config_files::internal::write_all(&plan, &state, None)?;
        let config_dir = state.config_dir(&cluster.name);
        fs::remove_dir_all(&config_dir).and_then(|()| fs::create_dir(&config_dir))?;
        let service = |number: u32| {
            let owner = if number.is_multiple_of(2) { "shared" } else { &name };
            // Names that count up would compress better than real ones.
            exported(&format!("{owner}-{:08x}", number.wrapping_mul(0x9e37_79b9)), "app")
        };
        fs::write(config_dir.join("services.yaml"), (0..services).map(service).collect::<String>())?;
        fs::create_dir_all(state.access_log(&cluster.name, "app").parent().context("the log has no directory")?)?;
        let mut processes = Vec::new();
        for process in plan.processes() {
            let mut config = process_config::build(&plan, &state, &process).context("the process is not planned")?;
            if let Some(config) = config.as_object_mut().filter(|_| process.role == Role::Gateway) {
                config.insert("workers".into(), workers.into());
            }
            if let Some(config) = config.as_object_mut().filter(|_| process.role == Role::Proxy) {
                config.insert("probe".into(), APPLICATION_PORT.into());
                let application = TcpListener::bind((process.address, APPLICATION_PORT))?;
                std::thread::spawn(move || application.incoming().for_each(drop));
            }
            fs::write(directory.join(format!("{}.yaml", process.role.subcommand())), config.to_string())?;
            processes.push(start_process(binary, &directory, process.role)?);
        }
        let (_, gateway) = cluster.gateways().next().context("the plan has no gateway")?;
        network::count(gateway)?;
        Ok(Self {
            name,
            gateway,
            processes: processes.into(),
            plan: cluster,
            services,
            binary: binary.into(),
            directory,
            config_dir,
        })
    }

    pub fn restart_member(&self) -> Result<()> {
        let mut processes = self.processes.borrow_mut();
        drop(processes.remove(1));
        processes.insert(1, start_process(&self.binary, &self.directory, Role::Federation)?);
        Ok(())
    }

    /// Returns the admin address of the member.
    pub fn member(&self) -> SocketAddr {
        SocketAddr::new(self.plan.addresses().federation(), ports::ADMIN)
    }

    /// Gives one more service an endpoint, or takes it away.
    pub fn change_endpoint(&self, exists: bool) -> Result<()> {
        let path = self.config_dir.join(CHANGING);
        fs::write(&path, exported(CHANGING, if exists { "app" } else { "nothing" }))?;
        Ok(fs::rename(&path, path.with_extension("yaml"))?)
    }

    /// Returns the replicated state, if it has the endpoints of all services.
    pub async fn published(&self) -> Result<State> {
        let state = backup::decode(&federation::backup(self.member()).await?)?;
        for prefix in ["export/", "summary/"] {
            let count = state.active_statements().filter(|statement| statement.key.starts_with(prefix)).count();
            ensure!(count == self.services as usize, "the log has {count} statements under {prefix}");
        }
        Ok(state)
    }

    pub fn check_running(&self) -> Result<()> {
        self.processes.borrow_mut().iter_mut().try_for_each(Process::check)
    }

    pub async fn check_ready(&self) -> Result<()> {
        let rows: Vec<ServiceRow> = self.ask_control(ports::ADMIN, "/api/services").await?;
        let usable: u64 = rows.iter().map(|row| row.local_usable).sum();
        ensure!(usable == u64::from(self.services), "{} has {usable} endpoints", self.name);
        federation::status(self.member()).await.map(drop)
    }

    /// Checks the number of usable endpoints that control has compiled of other clusters.
    pub async fn check_endpoints(&self, expected: u64) -> Result<()> {
        let rows: Vec<ServiceRow> = self.ask_control(ports::ADMIN, "/api/services").await?;
        let counted = rows.iter().filter(|row| !row.service.ends_with(CHANGING));
        let usable: u64 = counted.flat_map(|row| row.remote_usable.values()).sum();
        ensure!(usable == expected, "{} has {usable} of {expected} remote endpoints", self.name);
        Ok(())
    }

    /// Checks that so many other clusters are alive, have a session, take part in Raft and report to the dashboard.
    pub async fn check_mesh(&self, others: u64) -> Result<()> {
        let expect = |what: &str, count: usize, expected: u64| {
            ensure!(count as u64 == expected, "{} has {count} of {expected} {what}", self.name);
            Ok(())
        };
        let status = federation::status(self.member()).await?;
        expect("sessions", items(&status, "/sessions").count(), others)?;
        expect("voters", items(&status, "/voters").count(), 5)?;
        expect("learners", items(&status, "/learners").count(), others + 1 - 5)?;
        let clusters = self.ask_control(ports::ADMIN, "/api/clusters").await?;
        let alive = items(&clusters, "").filter(|row| row.get("standing").is_some_and(|health| health == "alive"));
        expect("clusters that are alive", alive.count(), others + 1)?;
        let mesh = self.ask_control(ports::DASHBOARD, "/api/v1/mesh").await?;
        let reporting = items(&mesh, "/clusters").filter(|row| row.get("reporting") == Some(&Value::Bool(true)));
        expect("clusters that report", reporting.count(), others + 1)
    }

    async fn ask_control<T: DeserializeOwned>(&self, port: u16, path: &str) -> Result<T> {
        let address = SocketAddr::new(self.plan.addresses().control(), port);
        Ok(serde_json::from_slice(&admin::get_bytes(address, path, Duration::from_secs(60)).await?)?)
    }
}

fn start_process(binary: &Path, directory: &Path, role: Role) -> Result<Process> {
    let name = role.subcommand();
    let mut command = Command::new(binary);
    command.args([name, "--config"]).arg(directory.join(format!("{name}.yaml")));
    command.env(PARENT_PID_VAR, std::process::id().to_string());
    // Releases before 0.6.0 do not set this themselves, and get it from their image.
    command.env("MIMALLOC_ARENA_MAX_OBJECT_SIZE", "4MiB");
    let process = Process::start(name, directory, &mut command)?;
    eprintln!("process {} logs to {}", process.id(), process.log().display());
    Ok(process)
}

fn items<'a>(value: &'a Value, pointer: &str) -> std::slice::Iter<'a, Value> {
    value.pointer(pointer).and_then(Value::as_array).map(|items| items.iter()).unwrap_or_default()
}

fn plan(name: &str, number: u8) -> Result<ClusterPlan> {
    let zone = format!("{name}-a");
    let workload = WorkloadPlan {
        name: "app".into(),
        index: 1,
        namespace: "bench".into(),
        service_account: "app".into(),
        zone: zone.clone(),
        labels: [("app".to_owned(), "app".to_owned())].into(),
        app: None,
    };
    Ok(ClusterPlan {
        name: name.parse()?,
        number,
        network_mode: NetworkMode::Loopback,
        region: name.into(),
        zones: vec![zone],
        gateways: 1,
        workloads: vec![workload],
    })
}

fn exported(name: &str, app: &str) -> String {
    let metadata = format!("metadata: {{name: {name}, namespace: bench}}");
    let spec = format!("spec: {{selector: {{app: {app}}}, ports: [{{name: http, port: {APPLICATION_PORT}}}]}}");
    format!(
        "---\napiVersion: v1\nkind: Service\n{metadata}\n{spec}\n\
         ---\napiVersion: multicluster.x-k8s.io/v1alpha1\nkind: ServiceExport\n{metadata}\n"
    )
}
