//! Deterministic simulation of the federation in virtual time, over many seeds.
//!
//! Each run starts a mesh of 3 to 5 clusters with the real bootstrap and join. For some seconds of virtual time the
//! clusters publish and watch statements while faults are injected. Links are cut in one or both directions. Messages
//! are delayed, lost, duplicated and reordered. Power is cut during writes, older copies of disks are restored, disks are
//! wiped, clusters are reinstalled with a new key, and members are ejected. One member is byzantine, and may be the leader. Then all faults end, and
//! the mesh must converge.
//!
//! The code under test is production code: openraft, the log and the snapshots on redb, `State`, `StatementStore` with
//! its membership, repair, `Pending`, watchers, the checks of a join, Raft's calls and the choice of voters. With an odd
//! seed, endpoints change and members [`repair`] each other. The [`disk`], the [`network`], the clock and all randomness
//! are simulated; the last two come with openraft's simulated runtime. [`member`] connects the parts as
//! `federation::member` does.
//!
//! A [`checker`] receives every event and asks the [`invariants`], one in each file. Injected [`bug`]s prove that each
//! invariant can fail. Equal seeds give equal runs, poll by poll.
//!
//! ```text
//! cargo test -p isthmus-federation --test it simulation::                       # the default seeds
//! ISTHMUS_SEED=17 cargo test -p isthmus-federation --test it simulation::one   # one seed, with its trace
//! ISTHMUS_SEEDS=5000 cargo test -p isthmus-federation --test it simulation::    # more seeds
//! ```

mod background;
mod bug;
mod bug_detection;
mod byzantine_member;
mod checker;
mod context;
mod control;
mod disk;
mod distance;
mod faults;
mod faulty_log;
pub mod fixtures;
mod forged_snapshot;
mod invariants;
mod member;
mod mesh;
mod network;
mod older_copy;
mod regressions;
mod repair;
mod scenario;
mod sessions;
mod slow_link;
mod state_machine;
mod types;

use std::sync::atomic::{AtomicU64, Ordering};

use crate::simulation::scenario::{Outcome, Scenario, run};

/// The number of seeds in a default run. Each takes a second or two, and `.ci/long federation-seeds` tries 1,000.
const SEEDS: u64 = 30;
/// The number of trace lines that are printed for a violation.
const PRINTED_LINES: usize = 60;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} is not a number: {value}")))
}

/// Returns the violation, the last lines of the trace, and the command that repeats the run.
fn report(seed: u64, outcome: &Outcome) -> Option<String> {
    let violation = outcome.violation.as_ref()?;
    let start = outcome.trace.len().saturating_sub(PRINTED_LINES);
    Some(format!(
        "{}\nseed {seed}: {} is violated: {}\nreplay: ISTHMUS_SEED={seed} cargo test -p isthmus-federation --test it simulation::one\n",
        outcome.trace[start..].join("\n"),
        violation.invariant,
        violation.reason,
    ))
}

/// Runs the seeds on all cores, and returns a report for each violation.
fn run_all(seeds: std::ops::Range<u64>) -> Vec<String> {
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let mut reports = vec![];
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return reports;
            }
            reports.extend(report(seed, &run(seed, Scenario::of_seed(seed), false)));
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    })
}

#[test]
fn every_invariant_holds_for_every_seed() {
    if let Some(seed) = env_number("ISTHMUS_SEED") {
        println!("only seed {seed} is run, twice, by the other test");
        return;
    }
    let count = env_number("ISTHMUS_SEEDS").unwrap_or(SEEDS);
    let reports = run_all(0..count);
    let summaries: Vec<_> =
        reports.iter().filter_map(|report| report.trim_end().rsplit_once("\nreplay")?.0.rsplit('\n').next()).collect();
    let text =
        || format!("{} of {count} runs failed:\n{}\nthe first:\n{}", reports.len(), summaries.join("\n"), reports[0]);
    assert!(reports.is_empty(), "{}", text());
}

#[test]
fn one_seed_runs_the_same_way_twice() {
    let seed = env_number("ISTHMUS_SEED").unwrap_or(1);
    let first = run(seed, Scenario::of_seed(seed), true);
    let second = run(seed, Scenario::of_seed(seed), true);
    if env_number("ISTHMUS_SEED").is_some() {
        println!("{}", first.trace.join("\n"));
    }
    let difference = first.trace.iter().zip(&second.trace).find(|(one, other)| one != other);
    assert_eq!(difference, None, "seed {seed} gives two different traces");
    let difference = first.polls.iter().zip(&second.polls).find(|(one, other)| one != other);
    assert_eq!(difference, None, "seed {seed} is polled in two different ways");
    assert_eq!((first.trace.len(), first.polls.len()), (second.trace.len(), second.polls.len()));
    assert!(first.violation.is_none(), "{}", report(seed, &first).unwrap_or_default());
}
