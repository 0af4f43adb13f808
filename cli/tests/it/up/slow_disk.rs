//! The first mesh often starts while the kernel still writes a build to the disk.

use std::process::Command;

use crate::support::TestMesh;

#[test]
fn a_mesh_starts_although_its_first_write_takes_longer_than_the_timeout() {
    let mesh = TestMesh::new(147);
    let library = concat!(env!("CARGO_TARGET_TMPDIR"), "/slow_disk.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/up/slow_disk.c");
    let mut compiler = Command::new("cc");
    compiler.args(["-Wall", "-Werror", "-shared", "-fPIC", source, "-o"]).arg(library);
    assert!(compiler.status().unwrap().success());

    let mut up = mesh.command(&["up", "--detach", "--no-workloads", "--clusters", "2"]);
    // A path in LD_PRELOAD cannot have spaces.
    let output =
        up.env("LD_LIBRARY_PATH", env!("CARGO_TARGET_TMPDIR")).env("LD_PRELOAD", "slow_disk.so").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let log = std::fs::read_to_string(mesh.state().join("logs/us-east/federation.log")).unwrap();
    assert!(log.contains("the disk stalls"), "nothing was tested:\n{log}");
}
