//! Earlier releases. The directory `data` has what each release stored and printed.
//!
//! The binaries are too large for the repository. `ISTHMUS_RELEASES` names their directory, which the script `binaries`
//! fills. A test that needs a binary is ignored by default, and fails if it is run without one.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The directory of the scripts `commands` and `outputs`, and of `data`.
pub const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases");
/// The number of digits of a commit in the directory of the binaries.
const COMMIT_DIGITS: usize = 7;
/// A release works in one mesh with this many releases before it.
const SUPPORTED_RELEASES: usize = 2;

/// Returns the versions of all recorded releases, the oldest first.
pub fn recorded() -> Vec<String> {
    let entries = Path::new(DIRECTORY).join("data").read_dir().expect("the repository has the data of its releases");
    let names = entries.map(|entry| entry.expect("the directory is readable").file_name());
    let mut versions: Vec<_> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    versions.sort_by_key(|version| numbers(version));
    versions
}

/// Returns the versions of the releases that work in one mesh with this build, the oldest first.
pub fn supported() -> Vec<String> {
    let mut versions = recorded();
    versions.split_off(versions.len() - SUPPORTED_RELEASES)
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map(|part| part.parse().expect("a version consists of numbers")).collect()
}

/// A release. Dropping it deletes the files that were unpacked from it.
pub struct Release {
    /// The directory with the release's commit, its stored state, and its lists of commands and outputs.
    pub data: PathBuf,
    unpacked: tempfile::TempDir,
}

impl Release {
    /// Returns the recorded release with this version.
    pub fn new(version: &str) -> Self {
        let data = Path::new(DIRECTORY).join("data").join(version);
        assert!(data.is_dir(), "release {version} is not recorded in {}", data.display());
        Self { data, unpacked: tempfile::tempdir().expect("a temporary directory") }
    }

    /// The version of the release.
    pub fn name(&self) -> String {
        self.data.file_name().expect("the directory has a name").to_string_lossy().into_owned()
    }

    /// Returns true if this is the release with that version, or a later release.
    pub fn is_at_least(&self, version: &str) -> bool {
        numbers(&self.name()) >= numbers(version)
    }

    /// Returns the binary, which the first call unpacks.
    pub fn binary(&self) -> PathBuf {
        let binary = self.unpacked.path().join("isthmus");
        if !binary.exists() {
            let compressed = self.compressed_binary();
            // Another process writes the file: Linux refuses to run a file that a forked process has open for writing.
            self.unpack("xz -dc \"$0\" >isthmus && chmod 755 isthmus", &compressed);
            // The first releases have no separate program for the sidecar.
            let sidecar = compressed.with_file_name("isthmus-proxy.xz");
            if sidecar.exists() {
                self.unpack("xz -dc \"$0\" >isthmus-proxy && chmod 755 isthmus-proxy", &sidecar);
            }
        }
        binary
    }

    fn compressed_binary(&self) -> PathBuf {
        let directory = std::env::var_os("ISTHMUS_RELEASES");
        let directory =
            directory.expect("ISTHMUS_RELEASES names the directory of released binaries; ./test.sh sets it");
        let commit = std::fs::read_to_string(self.data.join("commit")).expect("the release names its commit");
        let file = Path::new(&directory).join(&commit[..COMMIT_DIGITS]).join("isthmus.xz");
        assert!(file.exists(), "{} does not exist; run {DIRECTORY}/binaries build", file.display());
        file
    }

    /// Returns the state directory of a mesh that the release ran, which the first call unpacks.
    pub fn state(&self) -> PathBuf {
        let state = self.unpacked.path().join("state");
        if !state.exists() {
            self.unpack("tar -xJf \"$0\"", &self.data.join("state.tar.xz"));
        }
        state
    }

    /// Runs a script in the temporary directory, with the archive as `$0`.
    fn unpack(&self, script: &str, archive: &Path) {
        let status = Command::new("sh").args(["-ec", script]).arg(archive).current_dir(self.unpacked.path()).status();
        let is_unpacked = status.expect("sh runs").success();
        assert!(is_unpacked, "{} cannot be unpacked; are xz and tar installed?", archive.display());
    }

    /// Returns a script that runs this release for some processes, and `current` for all others. It tells them apart by the
    /// path of the configuration file. An element of `released` is a cluster, or `CLUSTER/PROCESS`.
    pub fn beside(&self, current: &Path, released: &[&str]) -> PathBuf {
        let path = self.unpacked.path().join(format!("isthmus-of-{}", released.join("-").replace('/', "-")));
        let pattern = |name: &&str| match name.split_once('/') {
            Some((cluster, process)) => format!("*/clusters/{cluster}/run/{process}.*"),
            None => format!("*/clusters/{name}/*"),
        };
        let patterns: Vec<_> = released.iter().map(pattern).collect();
        let text = format!(
            "#!/bin/sh\ncase \"$*\" in\n{}) exec '{}' \"$@\" ;;\n*) exec '{}' \"$@\" ;;\nesac\n",
            patterns.join("|"),
            self.binary().display(),
            current.display()
        );
        let script = "printf %s \"$1\" >\"$0\" && chmod 755 \"$0\"";
        let status = Command::new("sh").args(["-ec", script]).arg(&path).arg(text).status();
        assert!(status.expect("sh runs").success(), "{} cannot be written", path.display());
        path
    }
}
