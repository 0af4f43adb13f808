//! Keeps processes running: one task per process, which restarts it with backoff. Processes that were killed on request
//! stay down.
//!
//! Use a current-thread runtime, or worker threads that live as long as the runtime: the kernel kills a child when the
//! *thread* that started it ends (prctl(2), PR_SET_PDEATHSIG).

mod child;
mod log;
mod managed_process;
mod os_process;
mod restart;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use isthmus_mesh::name::ClusterName;
use parking_lot::Mutex;
use tokio::{sync::broadcast, task::JoinSet};

pub(crate) use self::{
    managed_process::Invocation,
    restart::{Exits, RestartPolicy},
};
use self::{
    managed_process::{DesiredState, ManagedProcess},
    os_process::OsProcess,
};
use crate::{plan::process::Process, state::StateDir, status::ProcessStatus};

/// Events for the user.
#[derive(Clone, Debug)]
pub enum Event {
    /// A process exited unexpectedly and will be restarted.
    Exited {
        /// The process.
        process: Process,
        /// Exit status and last log line.
        reason: String,
        /// Delay before the restart, in milliseconds.
        delay_ms: u64,
    },
}

/// Interval at which state changes are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Interval at which a stop is polled that may take long.
const STOP_INTERVAL: Duration = Duration::from_millis(20);
/// A draining sidecar ends by itself after 30 minutes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(31 * 60);

/// The processes of a mesh.
pub struct Supervisor {
    spawner: Arc<child::Spawner>,
    processes: Mutex<Vec<Arc<ManagedProcess>>>,
    /// Dropping the tasks kills their processes.
    tasks: Mutex<JoinSet<()>>,
    is_stopping: AtomicBool,
    events: broadcast::Sender<Event>,
}

impl Supervisor {
    /// Starts all processes in this order, without waiting.
    #[must_use]
    pub fn start(binary: PathBuf, state: StateDir, processes: Vec<Process>) -> Self {
        let supervisor = Self {
            spawner: Arc::new(child::Spawner { binary: Mutex::new(binary), state }),
            processes: Mutex::default(),
            tasks: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            events: broadcast::Sender::new(256),
        };
        processes.into_iter().for_each(|process| supervisor.supervise(ManagedProcess::new(process, None), None));
        supervisor
    }

    /// Starts a further process, without waiting.
    pub(crate) fn add(&self, process: Process, invocation: Option<Invocation>) -> Result<()> {
        ensure!(!self.is_stopping.load(Ordering::Acquire), "the mesh is stopping");
        self.supervise(ManagedProcess::new(process, invocation), None);
        Ok(())
    }

    /// Starts a process, unless the program before an upgrade has left it among its `children`.
    pub(crate) fn add_or_adopt(&self, process: Process, children: &BTreeMap<String, u32>) {
        let running = children.get(&process.name).and_then(|pid| OsProcess::adopt(*pid).ok());
        self.supervise(ManagedProcess::new(process, None), running);
    }

    /// Sets the program of all later starts.
    pub(crate) fn set_binary(&self, binary: PathBuf) {
        *self.spawner.binary.lock() = binary;
    }

    fn supervise(&self, managed: ManagedProcess, running: Option<OsProcess>) {
        let managed = Arc::new(managed);
        self.processes.lock().push(Arc::clone(&managed));
        let mut tasks = self.tasks.lock();
        // The set keeps the tasks of removed processes until they are joined.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(child::supervise(Arc::clone(&self.spawner), managed, running, self.events.clone()));
    }

    /// Stops the processes of a workload, and forgets them.
    pub(crate) async fn remove(&self, cluster: &ClusterName, workload: &str) {
        let is_selected =
            |managed: &mut Arc<ManagedProcess>| managed.process.cluster == *cluster && managed.matches_name(workload);
        let removed: Vec<_> = self.processes.lock().extract_if(.., is_selected).collect();
        for managed in removed {
            managed.desired.send_replace(DesiredState::Stopped);
            // The task of the process has the only receiver.
            managed.desired.closed().await;
        }
    }

    /// Asks a sidecar to end, and lets it deliver its last bytes for as long as the mesh runs.
    pub(crate) async fn drain(&self, cluster: &ClusterName, name: &str) {
        let Some(managed) = self.find(cluster, name) else { return };
        if self.is_stopping.load(Ordering::Acquire) {
            return;
        }
        managed.desired.send_replace(DesiredState::Draining);
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while managed.pid().is_some() && Instant::now() < deadline {
            tokio::time::sleep(STOP_INTERVAL).await;
        }
    }

    /// Stops the program of a workload, and forgets it. It can be seen and killed until it has ended.
    pub(crate) async fn remove_program(&self, cluster: &ClusterName, name: &str) {
        let Some(managed) = self.find(cluster, name) else { return };
        // The request is repeated, because a kill in the meantime replaces it.
        while managed.desired.send(DesiredState::Stopped).is_ok() {
            let _ = tokio::time::timeout(STOP_INTERVAL, managed.desired.closed()).await;
        }
        // A task that has not begun yet has no receiver.
        managed.desired.send_replace(DesiredState::Stopped);
        self.processes.lock().retain(|other| !Arc::ptr_eq(other, &managed));
    }

    fn find(&self, cluster: &ClusterName, name: &str) -> Option<Arc<ManagedProcess>> {
        let processes = self.processes.lock();
        processes.iter().find(|managed| managed.process.cluster == *cluster && managed.process.name == name).cloned()
    }

    /// State of one process.
    pub(crate) fn process(&self, cluster: &ClusterName, name: &str) -> Option<ProcessStatus> {
        Some(self.find(cluster, name)?.status())
    }

    pub(crate) fn exits(&self, cluster: &ClusterName, name: &str) -> Option<Exits> {
        Some(self.find(cluster, name)?.exits())
    }

    /// Returns the last exit of a process that keeps crashing, or that has failed and does not start again.
    pub(crate) fn failure(&self, cluster: &ClusterName, name: &str) -> Option<String> {
        self.find(cluster, name)?.failure()
    }

    /// Subscribes to all future events.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    /// State of every process.
    #[must_use]
    pub fn processes(&self) -> Vec<ProcessStatus> {
        self.processes.lock().iter().map(|managed| managed.status()).collect()
    }

    /// Kills (SIGKILL) all processes of a cluster, or only the named ones; they stay down. Returns their number once
    /// all have ended.
    ///
    /// # Errors
    /// Fails if a process does not exist.
    pub async fn kill(&self, cluster: &ClusterName, names: &[String]) -> Result<usize> {
        let selected = self.select(cluster, names)?;
        for managed in &selected {
            managed.desired.send_replace(DesiredState::Killed);
            // All signals are sent before waiting, so that a cluster fails at one instant.
            managed.signal(rustix::process::Signal::KILL);
        }
        for managed in &selected {
            while managed.pid().is_some() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(selected.len())
    }

    /// Starts the processes that [`Supervisor::kill`] has killed, and returns their number.
    ///
    /// # Errors
    /// Fails if a process does not exist.
    pub fn start_killed(&self, cluster: &ClusterName, names: &[String]) -> Result<usize> {
        let selected = self.select(cluster, names)?;
        let is_killed = |managed: &&Arc<ManagedProcess>| {
            managed.desired.send_if_modified(|desired| {
                let is_killed = *desired == DesiredState::Killed;
                if is_killed {
                    *desired = DesiredState::Running;
                }
                is_killed
            })
        };
        Ok(selected.iter().filter(is_killed).count())
    }

    /// Names of a cluster's processes, all or only the selected ones.
    ///
    /// # Errors
    /// Fails if a process does not exist.
    pub fn process_names(&self, cluster: &ClusterName, names: &[String]) -> Result<Vec<String>> {
        let mut selected = self.select(cluster, names)?;
        selected.retain(|managed| *managed.desired.borrow() != DesiredState::Draining);
        Ok(selected.iter().map(|managed| managed.process.name.clone()).collect())
    }

    /// Sends SIGTERM to a process, waits until it has drained, and starts it again. Returns when the new process runs.
    ///
    /// # Errors
    /// Fails if the process does not exist or does not run.
    pub async fn restart(&self, cluster: &ClusterName, name: &str) -> Result<()> {
        let selected = self.select(cluster, &[name.to_owned()])?;
        let Some(managed) = selected.iter().find(|managed| managed.process.name == name) else { return Ok(()) };
        let Some(before) = managed.pid() else {
            bail!("{name} of {cluster} is not running, so it cannot be restarted; `isthmus cluster start` starts it");
        };
        managed.is_restarting.store(true, Ordering::Release);
        let stop = managed.stop_settings();
        let deadline = Instant::now() + stop.grace_period;
        managed.signal(stop.signal.into());
        while managed.pid().is_none_or(|pid| pid == before) {
            ensure!(!managed.exits().is_final, "{name} of {cluster} has ended; `isthmus logs {name}` shows its output");
            // A component ends its drain by itself.
            if managed.invocation.is_some() && Instant::now() > deadline {
                managed.signal(rustix::process::Signal::KILL);
            }
            if *managed.desired.borrow() != DesiredState::Running {
                bail!("{name} of {cluster} was killed while it drained");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Stops all processes: SIGTERM first, SIGKILL after a timeout.
    pub async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        for managed in self.processes.lock().iter() {
            managed.desired.send_replace(DesiredState::Stopped);
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
    }

    fn select(&self, cluster: &ClusterName, names: &[String]) -> Result<Vec<Arc<ManagedProcess>>> {
        let processes = self.processes.lock();
        let of_cluster = processes.iter().filter(|managed| managed.process.cluster == *cluster).collect::<Vec<_>>();
        if of_cluster.is_empty() {
            bail!("no cluster {cluster} in this mesh; `isthmus status` lists them");
        }
        for name in names {
            if !of_cluster.iter().any(|managed| managed.matches_name(name)) {
                bail!("no process {name} in {cluster}; `isthmus status` lists them");
            }
        }
        let is_selected =
            |managed: &&Arc<ManagedProcess>| names.is_empty() || names.iter().any(|name| managed.matches_name(name));
        // A job that has ended does not run again with its cluster.
        Ok(of_cluster.into_iter().filter(is_selected).filter(|managed| !managed.exits().is_final).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{plan::process::Role, status::ProcessState};

    fn start(dir: &Path, script: &str) -> Supervisor {
        let binary = dir.join("role");
        // Another process writes the script: a file that this process has open for writing while another test forks
        // cannot be executed.
        let write = ["-c", "printf '%s\\n' '#!/bin/sh' \"$1\" >\"$0\" && chmod 755 \"$0\""];
        let written = std::process::Command::new("sh").args(write).arg(&binary).arg(script).status().unwrap();
        assert!(written.success());
        let process = |name: &str| Process {
            cluster: "east".parse().unwrap(),
            name: name.into(),
            role: Role::Control,
            address: "127.0.0.1".parse().unwrap(),
        };
        Supervisor::start(binary, StateDir::new(dir).unwrap(), vec![process("one"), process("two")])
    }

    async fn wait_until(supervisor: &Supervisor, is_expected: impl Fn(&[ProcessStatus]) -> bool) -> Vec<ProcessStatus> {
        let wait = async {
            loop {
                let processes = supervisor.processes();
                if is_expected(&processes) {
                    return processes;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), wait).await.expect("the processes reach the expected state")
    }

    fn all(state: ProcessState) -> impl Fn(&[ProcessStatus]) -> bool {
        move |processes| processes.iter().all(|process| process.state == state)
    }

    fn is_running(pid: u32) -> bool {
        Path::new(&format!("/proc/{pid}")).exists()
    }

    #[tokio::test]
    async fn an_exited_process_is_restarted_and_its_last_log_line_reported() {
        let dir = tempfile::tempdir().unwrap();
        let supervisor = start(dir.path(), "echo the port is taken; exit 3");
        let Event::Exited { reason, .. } = supervisor.events().recv().await.unwrap();
        assert_eq!(reason, "exit status: 3: the port is taken");
        wait_until(&supervisor, |processes| processes.iter().all(|process| process.restarts >= 2)).await;
        supervisor.stop().await;
    }

    /// Runs the script once more, as the program `job`.
    fn add_program(supervisor: &Supervisor, dir: &Path, restart: &str) -> ClusterName {
        let process = Process { name: "job".into(), ..supervisor.processes.lock()[0].process.clone() };
        let invocation = Invocation {
            arguments: vec![],
            environment: [("JOB".into(), "yes".into())].into(),
            directory: dir.into(),
            restart: restart.parse().unwrap(),
            stop: crate::stop::StopSettings::default(),
        };
        supervisor.add(process.clone(), Some(invocation)).unwrap();
        process.cluster
    }

    #[tokio::test]
    async fn a_job_runs_as_often_as_its_policy_says_and_not_again_with_its_cluster() {
        for (restart, code, runs) in [("no", 0, 1), ("no", 3, 1), ("on-failure", 0, 1), ("on-failure:2", 3, 3)] {
            let dir = tempfile::tempdir().unwrap();
            // The job is over only when its child has written.
            let script = format!("[ $JOB ] || exec sleep 1000; (sleep 0.1; echo >>runs) & exit {code}");
            let supervisor = start(dir.path(), &script);
            let east = add_program(&supervisor, dir.path(), restart);
            wait_until(&supervisor, |_| supervisor.exits(&east, "job").unwrap().is_final).await;
            assert_eq!(std::fs::read(dir.path().join("runs")).unwrap().len(), runs, "{restart}");
            assert_eq!(supervisor.failure(&east, "job").is_some(), code != 0);
            supervisor.kill(&east, &[]).await.unwrap();
            assert_eq!(supervisor.start_killed(&east, &[]).unwrap(), 2);
            supervisor.stop().await;
        }
    }

    #[tokio::test]
    async fn a_killed_process_is_reported_without_a_log_line() {
        let dir = tempfile::tempdir().unwrap();
        let supervisor = start(dir.path(), "echo all is well; kill -9 $$");
        let Event::Exited { reason, .. } = supervisor.events().recv().await.unwrap();
        assert_eq!(reason, "signal: 9 (SIGKILL)");
        supervisor.stop().await;
    }

    #[tokio::test]
    async fn a_requested_restart_drains_and_is_not_counted_as_an_exit() {
        let dir = tempfile::tempdir().unwrap();
        let supervisor = start(dir.path(), "trap 'echo drained; exit 7' TERM; while :; do sleep 0.01; done");
        let first = wait_until(&supervisor, all(ProcessState::Running)).await;
        let log =
            || std::fs::read_to_string(StateDir::new(dir.path()).unwrap().log_file(&first[1].cluster, "two")).unwrap();
        let east = "east".parse().unwrap();
        // If the shell has not set its trap yet, the signal kills it without output; then it is restarted once more.
        while !log().contains("drained") {
            supervisor.restart(&east, "two").await.unwrap();
        }
        let second = supervisor.processes();
        assert!(second[1].pid != first[1].pid && !is_running(first[1].pid.unwrap()));
        assert_eq!((second[1].restarts, second[0].pid), (0, first[0].pid));
        supervisor.kill(&east, &[]).await.unwrap();
        let error = supervisor.restart(&east, "two").await.unwrap_err().to_string();
        assert!(error.contains("is not running"), "{error}");
        supervisor.stop().await;
    }

    #[tokio::test]
    async fn killed_processes_stay_down_until_started_and_stop_ends_all() {
        let dir = tempfile::tempdir().unwrap();
        let supervisor = start(dir.path(), "exec sleep 1000");
        let first = wait_until(&supervisor, all(ProcessState::Running)).await;
        let east = "east".parse().unwrap();
        assert_eq!(supervisor.kill(&east, &[]).await.unwrap(), 2);
        assert!(first.iter().all(|process| !is_running(process.pid.unwrap())));
        assert!(all(ProcessState::Killed)(&supervisor.processes()));
        assert_eq!(supervisor.start_killed(&east, &["two".into()]).unwrap(), 1);
        let second = wait_until(&supervisor, |processes| processes[1].state == ProcessState::Running).await;
        assert_eq!(second[0].state, ProcessState::Killed);
        assert!(supervisor.kill(&east, &["three".into()]).await.unwrap_err().to_string().contains("no process three"));
        supervisor.stop().await;
        assert!(!is_running(second[1].pid.unwrap()));
        assert!(all(ProcessState::Stopped)(&supervisor.processes()[1..]));
    }
}
