//! The Go programs of the suites. `scenarios/conformance/go.mod` pins their versions.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
};

/// Where `test.sh` installs commands.
const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools");

/// Paths of the programs.
pub struct GoTools {
    /// gRPC's interoperability tests, client and server.
    pub interop: PathBuf,
    pub h2spec: PathBuf,
}

/// Builds the programs into `target/tools/conformance`. Only the first time takes more than a second.
pub fn build() -> GoTools {
    let folder = Path::new(TOOLS).join("conformance");
    let output = Command::new("go")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/conformance"))
        // The same options as for Kubernetes in `.ci/kubernetes`, so that Go compiles common packages once.
        .args(["build", "-trimpath", "-o"])
        .arg(format!("{}/", folder.display()))
        .args(["./interop", "github.com/summerwind/h2spec/cmd/h2spec"])
        .env("PATH", search_path())
        .output();
    let output = output.unwrap_or_else(|error| panic!("go does not run: {error}; ./test.sh installs it"));
    assert!(
        output.status.success(),
        "the Go programs of the conformance suites do not build:\n{}\n\
         If a module was not downloaded, check that this machine reaches the Go module proxy, or set GOPROXY to one that it \
         reaches. If Go is too old, ./test.sh installs another one.",
        String::from_utf8_lossy(&output.stderr)
    );
    GoTools { interop: folder.join("interop"), h2spec: folder.join("h2spec") }
}

/// `PATH` with the commands that `test.sh` installed, also if the test was started without it.
fn search_path() -> OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(Path::new(TOOLS).join("bin")).chain(std::env::split_paths(&path));
    std::env::join_paths(folders).expect("no folder has a colon in its name")
}
