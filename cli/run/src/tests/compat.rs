//! The released forms, as programs of earlier releases use them.

#![allow(deprecated)]

use clap::Parser;
use isthmus_args::{Cli, Command};
use isthmus_localmesh::state::StateDir;

#[test]
fn a_program_is_not_launched_without_a_mesh() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::new(dir.path()).unwrap();
    let Command::Run(args) = Cli::parse_from(["isthmus", "run", "false"]).command else { panic!("another command") };
    assert_eq!(crate::launch(&state, &args).unwrap_err().to_string(), state.not_running().to_string());
}
