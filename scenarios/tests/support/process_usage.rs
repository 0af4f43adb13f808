//! Memory and CPU time of the processes of a mesh.

use std::{path::Path, time::Duration};

use super::{RunningMesh, read_lossy};

impl RunningMesh {
    /// Resident memory of a process.
    pub fn resident_kb(&self, cluster: &str, process: &str) -> u64 {
        let status = self.proc_file(cluster, process, "status");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the process runs");
        line.trim().trim_end_matches(" kB").parse().expect("a number")
    }

    /// CPU time of a process since its start: fields 14 and 15 of `stat` in proc(5).
    pub fn cpu_time(&self, cluster: &str, process: &str) -> Duration {
        let stat = self.proc_file(cluster, process, "stat");
        let ticks: u64 = stat.split(' ').skip(13).take(2).map(|ticks| ticks.parse::<u64>().expect("a number")).sum();
        Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
    }

    fn proc_file(&self, cluster: &str, name: &str, file: &str) -> String {
        let processes = self.supervisor.processes();
        let process = processes.iter().find(|one| one.cluster.as_str() == cluster && one.name == name);
        read_lossy(Path::new(&format!("/proc/{}/{file}", process.and_then(|process| process.pid).expect("it runs"))))
    }
}
