//! A cluster on loopback whose processes the examples start one by one.

use std::{fmt::Write as _, net::SocketAddr, path::PathBuf, process::Command};

use anyhow::{Context, Result};
use isthmus_benches::process::Process;
use isthmus_localmesh::{
    address_plan::NetworkMode,
    config_files::{self, process_config},
    plan::{ClusterPlan, MESH_DOMAIN, Plan, Tuning, WorkloadPlan},
    state::StateDir,
};

/// The files of a cluster with one workload.
pub struct Mesh {
    pub directory: PathBuf,
    binary: PathBuf,
    pub plan: Plan,
    pub state: StateDir,
}

impl Mesh {
    pub fn prepare(directory: PathBuf, binary: PathBuf, services: u64) -> Result<Self> {
        let client = WorkloadPlan {
            name: "client".into(),
            index: 1,
            namespace: "bench".into(),
            service_account: "client".into(),
            zone: "bench-a".into(),
            labels: [("app".to_owned(), "client".to_owned())].into(),
            app: None,
        };
        let cluster = ClusterPlan {
            name: "bench".parse()?,
            number: 188,
            network_mode: NetworkMode::Loopback,
            region: "bench".into(),
            zones: vec!["bench-a".into()],
            gateways: 1,
            workloads: vec![client],
        };
        let tuning = Tuning { log: "warn".into(), ..Tuning::default() };
        let plan = Plan { mesh: MESH_DOMAIN.parse()?, clusters: vec![cluster], tuning, host: None };
        let state = StateDir::new(&directory.join("state"))?;
        config_files::internal::write_all(&plan, &state, None)?;
        let mut yaml = String::new();
        for index in 0..services {
            write!(
                yaml,
                "---\napiVersion: v1\nkind: Service\nmetadata: {{name: s{index}, namespace: bench}}\nspec:\n  \
                 selector: {{app: s{index}}}\n  ports: [{{name: http, port: 80, targetPort: 8080}}]\n"
            )?;
        }
        let config = state.config_dir(&"bench".parse()?);
        std::fs::remove_dir_all(&config)?;
        std::fs::create_dir_all(&config)?;
        std::fs::write(config.join("services.yaml"), yaml)?;
        Ok(Self { directory, binary, plan, state })
    }

    /// Starts a process. `edit` may change its configuration.
    pub fn start(&self, name: &str, edit: impl FnOnce(&mut serde_json::Value)) -> Result<Process> {
        let process = self.plan.processes().into_iter().find(|process| process.name == name).context("not planned")?;
        let mut config = process_config::build(&self.plan, &self.state, &process).context("not configured")?;
        if let Some(access_log) = config.get_mut("access_log") {
            *access_log = serde_json::json!({ "format": "off" });
        }
        edit(&mut config);
        // JSON is YAML.
        let path = self.directory.join(format!("{name}.yaml"));
        std::fs::write(&path, config.to_string())?;
        let parent = (isthmus_runtime::parent_death::PARENT_PID_VAR, std::process::id().to_string());
        let mut command = Command::new(&self.binary);
        command.args([process.role.subcommand(), "--config"]).arg(&path).env(parent.0, parent.1);
        Process::start(name, &self.directory, &mut command)
    }

    pub fn address_of(&self, name: &str, port: u16) -> SocketAddr {
        let processes = self.plan.processes();
        let address = processes.iter().find(|process| process.name == name).map(|process| process.address);
        SocketAddr::new(address.unwrap_or([127, 0, 0, 1].into()), port)
    }
}
