//! A seeded simulation of a mesh's administration, in virtual time.
//!
//! Each cluster runs the real federation member, with its sessions, TLS and files, and the real reconciler of control with
//! its two streams to that member. Each [`process`] has a paused clock, and one thread advances all of them in turn. The
//! [`network`] and the certificate [`authority`] are simulated.
//!
//! The seed chooses [`steps`]: faults, changes, and disasters that an [`administrator`] mends as the manual says. Then all
//! faults end, and the [`invariants`] must hold. A seed fixes these choices, but not keys or the order of tasks, so a
//! failure may need several runs. The simulation in `federation` repeats exactly, and covers Raft and the disk.
//!
//! ```text
//! ISTHMUS_ADMIN_SEEDS=200 cargo test -p isthmus-simulation every_seed
//! ISTHMUS_SEED=17 RUST_LOG=isthmus=info cargo test -p isthmus-simulation every_seed
//! ```

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that fails says so by a panic"
)]

mod administrator;
mod authority;
mod bug;
mod cluster;
mod control;
mod invariants;
mod key_rotation;
mod mesh;
mod network;
mod process;
mod steps;

use tracing_subscriber::EnvFilter;

use crate::{
    bug::Bug,
    invariants::{Invariant, Outcome},
    mesh::Mesh,
    steps::Step,
};

/// The number of seeds in a default run. `.ci/long administration-seeds` tries more.
const SEEDS: u64 = 2;
const STEPS: usize = 30;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} is not a number: {value}")))
}

fn run(seed: u64) -> Outcome {
    let mut mesh = Mesh::new(seed, None);
    mesh.found(2 + seed as usize % 3)?;
    for _ in 0..STEPS {
        let step = Step::random(&mut mesh.random);
        let at = mesh.pick(&mesh.active());
        mesh.take(step, at)?;
    }
    mesh.settle()
}

#[test]
fn every_invariant_holds_for_every_seed() {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("off"));
    tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).with_test_writer().init();
    let seeds =
        env_number("ISTHMUS_SEED").map_or(0..env_number("ISTHMUS_ADMIN_SEEDS").unwrap_or(SEEDS), |one| one..one + 1);
    for seed in seeds {
        if let Err(violation) = run(seed) {
            panic!(
                "seed {seed}: {:?} is violated: {}\nreplay: ISTHMUS_SEED={seed} cargo test -p isthmus-simulation every_seed",
                violation.invariant, violation.reason
            );
        }
    }
}

#[test]
fn a_new_cluster_gets_the_exports_of_an_issuer_that_has_rotated_its_root() {
    let mut mesh = Mesh::new(0, None);
    mesh.found(2).unwrap();
    mesh.take(Step::RotateRoot, 1).unwrap();
    // The new member does not reach the leader at first, so it gets the statements before the log.
    mesh.network.cut(2, 0);
    mesh.take(Step::Join, 1).unwrap();
    mesh.settle().unwrap();
}

#[test]
fn the_only_voter_of_two_clusters_is_ejected_after_its_vote_has_moved() {
    let mut mesh = Mesh::new(0, None);
    mesh.found(2).unwrap();
    mesh.set_operators(vec![1]).unwrap();
    mesh.take(Step::Eject, 0).unwrap();
    mesh.settle().unwrap();
    assert_eq!(mesh.active(), [1]);
}

#[test]
fn a_cluster_that_has_rotated_its_root_since_the_backup_joins_the_restored_federation() {
    let mut mesh = Mesh::new(0, None);
    mesh.found(2).unwrap();
    for step in [Step::BackUp, Step::RotateRoot, Step::Restore] {
        mesh.take(step, 1).unwrap();
    }
}

/// Asserts that steps in the second of two clusters violate an invariant with a bug, and none without it.
fn assert_detected(bug: Bug, steps: &[Step], invariant: Invariant) {
    let violation = |bug| {
        let mut mesh = Mesh::new(0, bug);
        mesh.found(2).unwrap();
        steps.iter().try_for_each(|step| mesh.take(*step, 1)).and_then(|()| mesh.settle())
    };
    violation(None).unwrap();
    assert_eq!(violation(Some(bug)).unwrap_err().invariant, invariant);
}

#[test]
fn a_control_that_adopts_nothing_loses_an_acknowledged_operation() {
    let steps = [Step::StartOperation, Step::LoseControlFiles];
    assert_detected(Bug::NothingAdopted, &steps, Invariant::NothingAcknowledgedIsLost);
}

#[test]
fn a_root_that_is_not_published_keeps_members_from_agreeing() {
    assert_detected(Bug::RootsNotPublished, &[Step::RotateRoot], Invariant::MembersAgree);
}

#[test]
fn a_member_that_forgets_an_ejection_lets_the_cluster_return() {
    assert_detected(Bug::EjectionForgotten, &[Step::Eject], Invariant::NothingEjectedReturns);
}
