//! What a change of the workloads leaves behind if a file cannot be written, or if a sidecar does not start.

mod full_disk;

use std::{fs, path::Path};

use super::{replacement::ReplaceRequest, *};
use crate::{config_files, plan::bookinfo};

/// A mesh with one stored workload. Its sidecars cannot start, because their program is missing.
struct Fixture {
    plan: Plan,
    state: StateDir,
    supervisor: Supervisor,
    added: WorkloadState,
    _dir: tempfile::TempDir,
}

fn wiki(port: &str) -> WorkloadSpec {
    WorkloadSpec { ports: vec![port.parse().unwrap()], ..WorkloadSpec::new("us-east".parse().unwrap(), "wiki") }
}

impl Fixture {
    fn new() -> Self {
        Self::in_dir(tempfile::tempdir().unwrap())
    }

    fn in_dir(dir: tempfile::TempDir) -> Self {
        let plan = bookinfo::without_workloads(1, 233).unwrap();
        let state = StateDir::new(dir.path()).unwrap();
        config_files::internal::write_all(&plan, &state, None).unwrap();
        let stored = Registry::default().allocate(&plan, wiki("8000"), WorkloadKind::Stored).unwrap();
        fs::write(state.workloads_file(), state.encode_workloads(&[stored]).unwrap()).unwrap();
        let supervisor = Supervisor::start(dir.path().join("missing"), state.clone(), plan.processes());
        let fixture = Self { plan, state, supervisor, added: WorkloadState::default(), _dir: dir };
        fixture.workloads().restore(&BTreeMap::new()).unwrap();
        fixture
    }

    fn workloads(&self) -> Workloads<'_> {
        Workloads { plan: &self.plan, state: &self.state, supervisor: &self.supervisor, added: &self.added }
    }

    fn cluster(&self) -> &ClusterName {
        &self.plan.clusters[0].name
    }

    /// Returns the workloads in memory, their files, and whether their sidecar is supervised.
    fn observe(&self) -> (Vec<AddedWorkload>, [String; 3], bool) {
        let files = [
            self.state.workloads_file(),
            self.state.process_config(self.cluster(), "wiki.sidecar"),
            self.state.config_dir(self.cluster()).join("workload.wiki.default.yaml"),
        ];
        let has_sidecar = self.supervisor.process(self.cluster(), "wiki.sidecar").is_some();
        (self.workloads().list(), files.map(|file| fs::read_to_string(file).unwrap()), has_sidecar)
    }

    async fn change_port(&self) -> Result<()> {
        self.workloads()
            .replace(ReplaceRequest::new(self.cluster().clone(), vec!["wiki".into()], vec![wiki("81")]))
            .await
    }
}

fn make_unwritable(file: &Path) {
    fs::remove_file(file).unwrap();
    fs::create_dir(file).unwrap();
}

#[tokio::test]
async fn a_replacement_whose_files_cannot_be_written_changes_nothing() {
    let mesh = Fixture::new();
    let before = mesh.observe();
    make_unwritable(&mesh.state.enrolment(mesh.cluster(), "wiki.sidecar"));
    assert!(mesh.change_port().await.unwrap_err().to_string().contains("cannot write"));
    assert_eq!(mesh.observe(), before);
}

#[tokio::test]
async fn a_replacement_whose_sidecar_does_not_start_is_taken_back() {
    let mesh = Fixture::new();
    let before = mesh.observe();
    assert!(mesh.change_port().await.unwrap_err().to_string().contains("does not start"));
    assert_eq!(mesh.observe(), before);
}

#[tokio::test]
async fn a_stored_workload_stays_if_its_removal_cannot_be_recorded() {
    let mesh = Fixture::new();
    let before = mesh.observe();
    make_unwritable(&mesh.state.path().join(config_files::prometheus::CONFIG_FILE));
    assert!(mesh.workloads().remove(mesh.cluster(), "wiki").await.unwrap_err().to_string().contains("wiki stays"));
    assert_eq!(mesh.observe(), before);
}
