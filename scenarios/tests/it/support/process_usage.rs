//! Memory and CPU time of the processes of a mesh.

use std::time::Duration;

use isthmus_runtime::process_usage::{cpu_time, memory_kb};

use super::RunningMesh;

impl RunningMesh {
    /// A size of a process, such as `VmRSS`.
    pub fn memory_kb(&self, cluster: &str, process: &str, field: &str) -> u64 {
        memory_kb(self.process_id(cluster, process), field).expect("it runs")
    }

    /// CPU time of a process since its start.
    pub fn cpu_time(&self, cluster: &str, process: &str) -> Duration {
        cpu_time(self.process_id(cluster, process)).expect("it runs")
    }

    fn process_id(&self, cluster: &str, name: &str) -> u32 {
        let processes = self.supervisor.processes();
        let process = processes.iter().find(|one| one.cluster.as_str() == cluster && one.name == name);
        process.and_then(|process| process.pid).expect("it runs")
    }
}
