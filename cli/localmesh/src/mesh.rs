//! A running mesh. It starts all processes at once, bootstraps the first cluster, joins the others with tokens, and
//! then waits until a request from one cluster is answered by another.

mod internal;

use std::{
    net::{SocketAddr, TcpListener, UdpSocket},
    sync::OnceLock,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use isthmus_client::{admin, federation};
use isthmus_mesh::{name::ClusterName, ports};
use isthmus_runtime::disk::internal::lack_of_space;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{sync::mpsc, time::sleep};

pub use crate::plan::{control_admin_address, federation_admin_address};
use crate::{
    attempts,
    collector::{self, StatusCollector},
    full_disk, host_change,
    mesh_file::Programs,
    plan::{
        ClusterPlan, Plan,
        process::{Process, Role},
        workload_spec::AddedWorkload,
    },
    state::{StateDir, StateLock},
    status::{ProcessState, Status},
    supervisor::Supervisor,
    wan::network::EmulatedNetwork,
    workloads::{WorkloadState, Workloads, readiness},
};

/// This request shows that clusters are connected: us-east has no details service, so another cluster answers it.
pub const PROBE_URL: &str = "http://details.bookinfo.svc.clusterset.local:9080/details/0";
/// The request for meshes without a details service.
const SMALL_MESH_PROBE_URL: &str = "http://reviews.bookinfo.svc.clusterset.local:9080/reviews/0";
/// Timeout of each start-up step, for slow machines.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Validity of the tokens that `up` creates.
const TOKEN_TTL: Duration = Duration::from_secs(3600);
/// Killed processes of an earlier run may hold their ports for a moment.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between attempts while a process starts.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// Interval between two looks at the status of all clusters, which asks every process.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// A running mesh.
pub struct Mesh {
    /// Its clusters and processes.
    pub plan: Plan,
    /// Its state directory.
    pub state: StateDir,
    /// Its processes.
    pub supervisor: Supervisor,
    /// The emulated network, if there is one; dropped after the processes.
    pub network: Option<EmulatedNetwork>,
    pub(crate) programs: Programs,
    /// Where the changes of a machine's cluster go.
    pub(crate) changes: OnceLock<mpsc::Sender<host_change::Request>>,
    added: WorkloadState,
    started_at: Instant,
    progress: Mutex<Progress>,
    observer: tokio::sync::Mutex<StatusCollector>,
    _lock: StateLock,
}

#[derive(Default)]
struct Progress {
    step: Option<String>,
    first_response_ms: Option<u64>,
}

impl Mesh {
    /// Stops all processes, and deletes the command socket and the files of programs.
    ///
    /// # Errors
    /// Fails if the files of a program cannot be deleted.
    pub async fn stop(&self) -> Result<()> {
        // Programs end first, because they may need their sidecars to save their data.
        self.added.leases.end_all().await;
        self.programs.stop(&self.workloads()).await;
        self.suspend().await;
        self.workloads().delete_ended()
    }

    /// Stops all processes of a machine's cluster. The programs of `isthmus run` go on, and wait for its next start.
    pub async fn suspend(&self) {
        self.supervisor.stop().await;
        // If the disk is still full, the next start finds out which programs have ended.
        let _ = self.workloads().catch_up_on_disk();
        let _ = std::fs::remove_file(self.state.socket());
    }

    /// Returns the workloads that are added to the plan while the mesh runs.
    #[must_use]
    pub fn workloads(&self) -> Workloads<'_> {
        Workloads { plan: &self.plan, state: &self.state, supervisor: &self.supervisor, added: &self.added }
    }

    /// Bootstraps the mesh, joins all clusters, and waits until a request crosses clusters. `on_step` receives a line
    /// for each step. Returns the time since the start.
    ///
    /// # Errors
    /// Fails if a step takes longer than 90 s; the error names the step.
    pub async fn bring_up(&self, mut on_step: impl FnMut(&str)) -> Result<Duration> {
        let mut step = |text: String| {
            on_step(&format!("{:>4.1} s  {text}", self.started_at.elapsed().as_secs_f64()));
            self.progress.lock().step = Some(text);
        };
        let Some((first, others)) = self.plan.clusters.split_first() else { bail!("the mesh has no clusters") };
        step(format!("{} processes of {} started", self.plan.processes().len(), self.plan.describe_size()));
        let mut outside = vec![];
        for cluster in others {
            if !self.is_joined(cluster).await? {
                outside.push(cluster);
            }
        }
        if !self.is_joined(first).await? {
            if outside.len() == others.len() {
                self.bootstrap(first).await?;
                step(format!("{} bootstrapped the mesh", first.name));
            } else {
                // A bootstrap would start a second mesh, and the remedy needs the processes.
                step(format!(
                    "the federation member of {} has lost its state; `isthmus status` names the remedy",
                    first.name
                ));
                outside.clear();
            }
        }
        for cluster in outside {
            let issuer = federation_admin_address(first);
            let token = attempts::repeat(|| federation::create_token(issuer, cluster.name.as_str(), TOKEN_TTL)).await?;
            attempts::repeat(|| federation::join(federation_admin_address(cluster), &token, &[])).await?;
            step(format!("{} joined with a token of {}", cluster.name, first.name));
        }
        if !first.has_demo() {
            step("waiting until all clusters reach each other".to_owned());
            self.wait_until_converged().await?;
        } else {
            let url = self.probe_url();
            step(format!("waiting for the first response from {url} in {}", first.name));
            self.wait_for_response(first, url).await?;
        }
        if let Some(full_disk) = lack_of_space(self.state.path()).filter(|_| !others.is_empty()) {
            step(format!("other clusters may not learn of exported programs, because {full_disk}"));
        }
        let started = self.programs.start(&self.workloads(), step).await;
        started.map_err(|error| full_disk::explain(&self.state, error))?;
        let elapsed = self.started_at.elapsed();
        let mut progress = self.progress.lock();
        progress.step = None;
        progress.first_response_ms = Some(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
        Ok(elapsed)
    }

    /// Starts the mesh while no member has any state, so there is no earlier mesh that could be split.
    async fn bootstrap(&self, first: &ClusterPlan) -> Result<()> {
        let member = federation_admin_address(first);
        // Members of earlier releases do not know the forced request.
        if federation::bootstrap(member, &[]).await.is_err() {
            federation::force_bootstrap(member, &[]).await?;
        }
        Ok(())
    }

    /// Waits until the processes of the plan are ready. That ends the start of a cluster that is a member already.
    pub async fn wait_for_components(&self) {
        for process in self.plan.processes() {
            self.progress.lock().step = Some(format!("waiting for {}", process.name));
            while !self.is_ready(&process.cluster, &process.name).await && !self.waits_for_room(&process) {
                sleep(RETRY_INTERVAL).await;
            }
        }
        let first_response_ms = u64::try_from(self.started_at.elapsed().as_millis()).ok();
        *self.progress.lock() = Progress { step: None, first_response_ms };
    }

    fn waits_for_room(&self, process: &Process) -> bool {
        let status = self.supervisor.process(&process.cluster, &process.name);
        status.is_some_and(|status| full_disk::waits_for_room(&self.state, &status))
    }

    /// Waits for the federation member, then returns whether it has joined a mesh. Members keep this on disk.
    async fn is_joined(&self, cluster: &ClusterPlan) -> Result<bool> {
        let until = Instant::now() + START_TIMEOUT;
        loop {
            match federation::status(federation_admin_address(cluster)).await {
                Ok(status) => return Ok(status.get("joined").and_then(Value::as_bool).unwrap_or(false)),
                // Nothing can be bootstrapped or joined without the member, so the mesh goes on with what it has.
                Err(_) if cluster.processes().iter().any(|process| self.waits_for_room(process)) => return Ok(true),
                Err(reason) if Instant::now() > until => {
                    let exit = self.last_exit(&cluster.name, Role::Federation);
                    return Err(
                        reason.context(format!("the federation member of {} does not start{exit}", cluster.name))
                    );
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    fn probe_url(&self) -> &'static str {
        let has_details = |cluster: &ClusterPlan| cluster.workload("details").is_some();
        if self.plan.clusters.iter().any(has_details) { PROBE_URL } else { SMALL_MESH_PROBE_URL }
    }

    async fn wait_for_response(&self, first: &ClusterPlan, url: &str) -> Result<()> {
        let client = first.client_workload().with_context(|| format!("{} has no client workload", first.name))?;
        let proxy = SocketAddr::new(first.address_of(client), ports::EXPLICIT_PROXY);
        let until = Instant::now() + START_TIMEOUT;
        loop {
            let result = admin::get_via_proxy(proxy, url, Duration::from_secs(5)).await;
            match result {
                Ok(response) if response.status.is_success() => return Ok(()),
                Ok(response) if Instant::now() > until => {
                    bail!("{url} returns {}: {}", response.status, String::from_utf8_lossy(&response.body).trim())
                }
                Err(reason) if Instant::now() > until => return Err(reason.context(format!("{url} does not respond"))),
                _ => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Without workloads there is no request that could show a working mesh.
    async fn wait_until_converged(&self) -> Result<()> {
        let until = Instant::now() + START_TIMEOUT;
        while !self.status().await.is_converged() {
            if Instant::now() > until {
                bail!("some clusters do not reach each other after {} s", START_TIMEOUT.as_secs());
            }
            sleep(STATUS_INTERVAL).await;
        }
        Ok(())
    }

    fn last_exit(&self, cluster: &ClusterName, role: Role) -> String {
        let of_role = |p: &&crate::status::ProcessStatus| p.cluster == *cluster && p.role == role;
        let processes = self.supervisor.processes();
        let exit = processes.iter().find(of_role).and_then(|process| process.last_exit.clone());
        exit.map_or_else(String::new, |exit| format!(" ({exit})"))
    }

    /// Restarts processes of a cluster one after the other, as an upgrade does: each one drains, and must be ready
    /// again before the next. Returns the number of processes.
    ///
    /// # Errors
    /// Fails if a process does not exist, does not run, or is not ready again within 90 s.
    pub async fn restart(&self, cluster: &ClusterName, processes: &[String]) -> Result<usize> {
        let names = self.supervisor.process_names(cluster, processes)?;
        let plan = self.plan.find_cluster(cluster.as_str())?;
        // This is known only beforehand, because a server cannot be called for a moment after the restart of its sidecar.
        let servers = self.callable_workloads(plan).await?;
        for name in &names {
            let address = self.supervisor.process(cluster, name).map(|process| process.address);
            let server = servers.iter().find(|server| Some(server.address) == address);
            self.restart_process(plan, name, server).await?;
        }
        Ok(names.len())
    }

    /// `server` is the workload to which the process belongs, if that must be callable again. Its program may open the port
    /// long after its start.
    async fn restart_process(&self, cluster: &ClusterPlan, name: &str, server: Option<&AddedWorkload>) -> Result<()> {
        self.supervisor.restart(&cluster.name, name).await?;
        if let Some(server) = server.filter(|server| server.name == name) {
            readiness::wait_until_unready(cluster, server).await?;
        }
        let is_callable = async || match server {
            Some(server) => readiness::can_call(cluster, server).await,
            None => Ok(true),
        };
        let until = Instant::now() + START_TIMEOUT;
        while !(self.is_ready(&cluster.name, name).await && is_callable().await?) {
            if Instant::now() > until {
                bail!(
                    "{name} of {} was restarted and is not ready; see its log (`isthmus status` shows the file)",
                    cluster.name
                );
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the added workloads of a cluster that can be called now.
    async fn callable_workloads(&self, cluster: &ClusterPlan) -> Result<Vec<AddedWorkload>> {
        let mut callable = vec![];
        for workload in self.workloads().list() {
            if workload.spec.cluster == cluster.name && readiness::can_call(cluster, &workload).await? {
                callable.push(workload);
            }
        }
        Ok(callable)
    }

    /// Returns true if a process runs and is ready. Applications have no readiness endpoint; they count as ready while
    /// they run.
    pub async fn is_ready(&self, cluster: &ClusterName, name: &str) -> bool {
        let Some(process) = self.supervisor.process(cluster, name) else { return false };
        process.state == ProcessState::Running
            && collector::readiness(&process).await.unwrap_or(process.role == Role::App)
    }

    /// Returns the current state of the mesh.
    pub async fn status(&self) -> Status {
        let clusters = self.observer.lock().await.collect(&self.plan, self.supervisor.processes()).await;
        let progress = self.progress.lock();
        Status {
            mesh: self.plan.mesh.to_string(),
            state_dir: self.state.path().display().to_string(),
            pid: std::process::id(),
            uptime_ms: u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX),
            first_response_ms: progress.first_response_ms,
            startup_step: progress.step.clone(),
            clusters,
            links: self.network.as_ref().map(|network| network.links.rows()).unwrap_or_default(),
        }
    }
}

/// Checks all addresses before the start, since one clear error is better than forty in the logs.
///
/// # Errors
/// Fails with the first address that is in use.
pub fn wait_for_free_addresses(plan: &Plan) -> Result<()> {
    let options = if plan.host.is_some() { "--number or --advertise" } else { "--first-number" };
    let until = Instant::now() + PORT_RELEASE_TIMEOUT;
    while let Some((process, address, kind, reason)) = find_taken_address(plan) {
        if Instant::now() > until {
            bail!(
                "{address} ({kind}), which {} of {} needs, is not free ({reason}); another process or another mesh \
                 uses it: stop that one (a mesh: `isthmus down --state-dir DIR`), or start this one at other addresses \
                 with {options}",
                process.name,
                process.cluster
            );
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Ok(())
}

/// Returns the first address that another process uses, with the process of the plan that needs it.
fn find_taken_address(plan: &Plan) -> Option<(Process, SocketAddr, &'static str, std::io::Error)> {
    // Addresses in a new namespace are always free.
    plan.processes().into_iter().filter(|process| process.network_namespace().is_none()).find_map(|process| {
        let (tcp, udp) = process.role.ports();
        let at = |port: &u16| match plan.host.as_ref().and_then(|host| host.advertise.as_ref()) {
            Some(public) if *port == ports::GATEWAY => public.listen_address(),
            _ => SocketAddr::new(process.address, *port),
        };
        let tcp = tcp.iter().map(|port| (at(port), "TCP", TcpListener::bind(at(port)).err()));
        let udp = udp.iter().map(|port| (at(port), "UDP", UdpSocket::bind(at(port)).err()));
        let (address, kind, reason) =
            tcp.chain(udp).find_map(|(address, kind, taken)| Some((address, kind, taken?)))?;
        Some((process, address, kind, reason))
    })
}
