//! The released forms, as programs of earlier releases use them.

#![allow(deprecated)]

use crate::{
    config_files,
    mesh::Mesh,
    mesh_file::MeshFile,
    plan::bookinfo,
    state::{StartMode, StateDir},
};

#[test]
fn each_process_gets_its_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::new(dir.path()).unwrap();
    let plan = bookinfo::without_workloads(1, 233).unwrap();
    config_files::write(&plan, &state).unwrap();
    for process in plan.processes() {
        assert!(state.process_config(&process.cluster, &process.name).exists(), "{}", process.name);
    }
}

#[tokio::test]
async fn a_mesh_that_is_spawned_again_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::new(dir.path()).unwrap();
    let plan = bookinfo::without_workloads(1, 233).unwrap();
    let binary = dir.path().join("missing");

    let (mesh, mode) = Mesh::spawn(plan.clone(), state.clone(), binary.clone()).unwrap();
    assert_ne!(mode, StartMode::Resumed);
    mesh.stop().await.unwrap();
    drop(mesh);

    let (mesh, mode) = Mesh::spawn_with(plan, MeshFile::default(), state, binary).unwrap();
    assert_eq!(mode, StartMode::Resumed);
    mesh.stop().await.unwrap();
}
