//! Explores the real decisions about single-active services and residency exhaustively, for three clusters.
//!
//! Each model starts in a few situations, and takes every sequence of steps up to a budget. `ISTHMUS_MODEL_STEPS` adds to
//! the budgets. A violation is printed with the shortest sequence that leads to it.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by a panic"
)]

mod one_writer;
mod residency;

use std::{fmt::Debug, hash::Hash};

use isthmus_mesh::name::ClusterName;
use stateright::{Checker, HasDiscoveries, Model};

const CLUSTERS: [usize; 3] = [EAST, WEST, EUROPE];
const EAST: usize = 0;
const WEST: usize = 1;
const EUROPE: usize = 2;

fn name(cluster: usize) -> ClusterName {
    ["east", "west", "europe"][cluster].parse().unwrap()
}

fn extra_steps() -> u8 {
    std::env::var("ISTHMUS_MODEL_STEPS").map_or(0, |steps| steps.parse().expect("ISTHMUS_MODEL_STEPS is a number"))
}

/// Returns the first violated property, with the steps that lead to it.
fn violation<M>(model: M) -> Option<String>
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq,
{
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("explored {} states", checker.unique_state_count());
    let (property, path) = checker.discoveries().into_iter().min_by_key(|(property, _)| *property)?;
    Some(format!("{property}: {:?}", path.into_actions()))
}
