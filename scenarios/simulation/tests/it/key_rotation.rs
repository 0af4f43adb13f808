//! Rotations of the federation key: as a step among faults, and in the situations that a seed seldom reaches.

use isthmus_mesh::name::ClusterName;
use isthmus_runtime::federation_key::{self, NextKey};
use serde_json::json;

use crate::{
    cluster::Volume,
    invariants::{Outcome, PATIENCE},
    mesh::Mesh,
    steps::Step,
};

impl Mesh {
    /// Rotates amid the current faults, and kills the cluster at a random moment.
    pub fn rotate_key(&mut self, at: usize) -> Outcome {
        let ignored = if self.random.bool() { self.others(&[at]) } else { vec![] };
        self.insist(|mesh| mesh.start_rotation(at, &ignored))?;
        let until_crash = self.random.u64(..6000);
        self.run_ms(until_crash);
        self.clusters[at].kill();
        self.clusters[at].start();
        self.insist(|mesh| mesh.check_rotated(at))
    }

    fn start_rotation(&mut self, at: usize, ignored: &[usize]) -> Result<(), String> {
        self.backup = None;
        let ignored: Vec<ClusterName> = self.names(ignored).iter().map(|name| name.parse().unwrap()).collect();
        let control = self.clusters[at].start_control();
        let rotation = control.key_rotation.clone();
        let task = control.process.spawn(async move { rotation.start(&ignored).await });
        self.finish(task)?.map(drop)
    }

    /// Returns the key in a cluster's file, once its rotation is done.
    fn rotated_key(&mut self, at: usize) -> Result<Vec<u8>, String> {
        let control = self.clusters[at].start_control();
        let rotation = control.key_rotation.clone();
        let task = control.process.spawn(async move { rotation.progress().await });
        let progress = self.finish(task)??;
        if progress.phase != "done" {
            return Err(format!("{progress:?}"));
        }
        Ok(federation_key::load_or_create(&self.clusters[at].key_file).unwrap().public())
    }

    /// Records the new key once the rotation is done.
    fn check_rotated(&mut self, at: usize) -> Result<(), String> {
        let key = self.rotated_key(at)?;
        assert_ne!(self.clusters[at].key, key);
        self.clusters[at].key = key;
        Ok(())
    }

    /// Runs the mesh with its current faults until a condition holds.
    fn run_until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = self.now + PATIENCE;
        while !holds(self) {
            assert!(self.now < deadline, "not in time: {what}");
            self.run_ms(1);
        }
    }

    /// Runs until the member of the first cluster knows a step of the second cluster's rotation.
    fn run_to_key_version(&mut self, version: u64) {
        self.run_until("the step", |mesh| {
            let member = mesh.clusters[0].open_member().unwrap();
            member.store.member(&mesh.clusters[1].name).unwrap().key_version >= version
        });
    }
}

fn mesh_of(size: usize) -> Mesh {
    let mut mesh = Mesh::new(0, None);
    mesh.found(size).unwrap();
    mesh
}

#[test]
fn a_rotation_and_the_operations_outlive_a_crash_after_every_step() {
    let mut mesh = mesh_of(2);
    mesh.take(Step::StartOperation, 1).unwrap();
    mesh.start_rotation(1, &[]).unwrap();
    for version in 0..=3 {
        mesh.run_to_key_version(version);
        mesh.clusters[1].kill_member();
        mesh.clusters[1].replace_control_files(Volume::empty());
        mesh.clusters[1].start();
    }
    mesh.insist(|mesh| mesh.check_rotated(1)).unwrap();
    mesh.take(Step::Join, 1).unwrap();
    mesh.settle().unwrap();
}

#[test]
fn a_member_that_loses_its_disk_before_control_knows_of_the_switch_joins_again() {
    let mut mesh = mesh_of(2);
    let old_key = std::fs::read(&mesh.clusters[1].key_file).unwrap();
    mesh.start_rotation(1, &[]).unwrap();
    mesh.run_to_key_version(2);
    mesh.clusters[1].kill();
    std::fs::write(&mesh.clusters[1].key_file, old_key).unwrap();
    // The next step checks the membership, in which the switch has taken place.
    let new_key = mesh.clusters[0].open_member().unwrap().store.federation_key(&mesh.clusters[1].name).unwrap();
    assert_ne!(mesh.clusters[1].key, new_key);
    mesh.clusters[1].key = new_key.clone();
    mesh.take(Step::LoseBothDisks, 1).unwrap();
    mesh.insist(|mesh| mesh.rotated_key(1).map(drop)).unwrap();
    assert_eq!(mesh.rotated_key(1), Ok(new_key));
    mesh.settle().unwrap();
}

#[test]
fn a_cluster_that_was_cut_off_learns_the_new_key_and_root_of_the_only_voter() {
    let mut mesh = mesh_of(2);
    mesh.clusters[1].kill_member();
    mesh.start_rotation(0, &[]).unwrap();
    mesh.run_ms(5000);
    assert!(mesh.check_rotated(0).unwrap_err().contains("is not replicating"));
    for _ in 0..2 {
        mesh.start_rotation(0, &[1]).unwrap();
        mesh.run_until("the rotation", |mesh| mesh.check_rotated(0).is_ok());
    }
    mesh.take(Step::RotateRoot, 0).unwrap();
    mesh.settle().unwrap();
}

#[test]
fn members_without_a_session_need_not_be_ignored() {
    let mut mesh = mesh_of(3);
    mesh.network.cut(1, 2);
    mesh.network.cut(2, 1);
    mesh.run_ms(2000);
    mesh.start_rotation(1, &[]).unwrap();
    mesh.run_until("the rotation", |mesh| mesh.check_rotated(1).is_ok());
}

#[test]
fn no_rotation_begins_without_a_quorum() {
    let mut mesh = mesh_of(2);
    mesh.clusters[0].kill();
    mesh.run_until("the loss", |mesh| mesh.status(1)["quorum"] == false);
    assert!(mesh.start_rotation(1, &[0]).unwrap_err().contains("no quorum"));
    assert!(!mesh.clusters[1].key_file.with_file_name(NextKey::FILE).exists());
}

#[test]
fn a_copy_with_the_old_key_gets_no_session_and_says_why() {
    let mut mesh = mesh_of(2);
    let old_key = std::fs::read(&mesh.clusters[1].key_file).unwrap();
    let old_files = mesh.clusters[1].member_files.snapshot();
    mesh.rotate_key(1).unwrap();
    mesh.clusters[1].kill();
    mesh.clusters[1].replace_member_files(old_files);
    std::fs::write(&mesh.clusters[1].key_file, old_key).unwrap();
    mesh.clusters[1].start();
    mesh.run_until("the problem", |mesh| mesh.status(1)["problems"].to_string().contains("a rotation has retired"));
    assert_eq!(mesh.status(0)["sessions"], json!([]));
}

#[test]
fn a_backup_from_before_a_rotation_is_restored_in_another_cluster() {
    let mut mesh = mesh_of(2);
    let backup = mesh.request(0, "GET", "/backup", vec![]).unwrap();
    mesh.rotate_key(1).unwrap();
    mesh.backup = Some(backup);
    mesh.restore().unwrap();
}
