//! The Go programs of the suites. `scenarios/conformance/go.mod` pins their versions.

use std::path::{Path, PathBuf};

/// Where `.ci/test-tools` builds them.
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools/conformance");

/// Paths of the programs.
pub struct GoTools {
    /// gRPC's interoperability tests, client and server.
    pub interop: PathBuf,
    pub h2spec: PathBuf,
}

pub fn find() -> GoTools {
    let program = |name| {
        let path = Path::new(FOLDER).join(name);
        assert!(path.exists(), "{} does not exist; ./test.sh --all builds it", path.display());
        path
    };
    GoTools { interop: program("interop"), h2spec: program("h2spec") }
}
