//! Hands `isthmus proxy` over to the program `isthmus-proxy`.
//!
//! Most of a sidecar's resident memory is its program file, and `isthmus` also contains the control plane, Raft and the
//! Kubernetes client. Injection and manifests call `isthmus proxy`, which works in the images of all releases.

use std::{
    env,
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
};

use crate::program::VERSION;

const NAME: &str = "isthmus-proxy";

/// Replaces this process with the `isthmus-proxy` beside it, with the same arguments. Returns if there is none of this build.
pub(super) fn exec_if_installed() {
    let Ok(own) = env::current_exe() else { return };
    let program = own.with_file_name(NAME);
    if is_of_this_build(&program) {
        // It returns only if it fails. This program contains the same sidecar, so it goes on.
        let _ = Command::new(program).args(env::args_os().skip(1)).exec();
    }
}

/// A file of another build remains if someone replaces only `isthmus`, as `cargo run` does.
fn is_of_this_build(program: &Path) -> bool {
    let output = Command::new(program).arg("--version").stdin(Stdio::null()).output();
    output.is_ok_and(|output| output.stdout == format!("{NAME} {VERSION}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_and_another_program_are_not_of_this_build() {
        assert!(!is_of_this_build(Path::new("/nonexistent/isthmus-proxy")));
        assert!(!is_of_this_build(Path::new("/bin/echo")));
    }
}
