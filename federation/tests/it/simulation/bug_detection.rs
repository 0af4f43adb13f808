//! Proves that each invariant can fail: with a certain bug, some run of a few violates it.

use crate::simulation::{
    bug::Bug,
    faults::Faults,
    scenario::{DEFAULT_SCENARIO, Scenario, run},
};

/// The number of seeds in which a bug must be detected.
const SEEDS: u64 = 60;

/// Runs seeds with the bug until one violates one of the invariants. Other violations do not count.
fn assert_detected(bug: Bug, faults: Faults, invariants: &[&str]) {
    let mut others = vec![];
    for seed in 0..SEEDS {
        let outcome = run(seed, Scenario { faults, bug: Some(bug), ..DEFAULT_SCENARIO }, false);
        let Some(violation) = outcome.violation else { continue };
        if invariants.contains(&violation.invariant) {
            println!("{bug:?} is detected with seed {seed}: {}: {}", violation.invariant, violation.reason);
            return;
        }
        others.push((seed, violation));
    }
    panic!("{bug:?} is not detected by {invariants:?} in {SEEDS} seeds; other violations: {others:#?}");
}

/// Frequent power cuts.
const POWER_CUTS: Faults = Faults { max_pause_ms: 250, reinstalls: false };

#[test]
fn a_log_that_acknowledges_before_syncing_is_detected() {
    assert_detected(Bug::LogWriteDelayed, POWER_CUTS, &["committed_writes_survive", "one_entry_per_index"]);
}

#[test]
fn a_vote_that_is_not_persisted_is_detected() {
    assert_detected(Bug::VoteNotPersisted, POWER_CUTS, &["one_leader_per_term"]);
}

#[test]
fn a_reusable_token_is_detected() {
    assert_detected(Bug::TokenReusable, DEFAULT_SCENARIO.faults, &["token_admits_one_key"]);
}

#[test]
fn a_store_that_shows_stale_statements_is_detected() {
    assert_detected(Bug::StaleStatementsShown, DEFAULT_SCENARIO.faults, &["versions_never_decrease"]);
}

#[test]
fn a_member_that_ignores_signatures_is_detected() {
    assert_detected(Bug::SignaturesIgnored, DEFAULT_SCENARIO.faults, &["no_forged_content"]);
}

#[test]
fn a_dropped_watch_event_is_detected() {
    assert_detected(Bug::EventDropped, DEFAULT_SCENARIO.faults, &["watchers_see_every_revision"]);
}

#[test]
fn versions_kept_from_an_old_key_are_detected() {
    assert_detected(Bug::OldKeyVersionsKept, DEFAULT_SCENARIO.faults, &["latest_statements_replicated"]);
}

#[test]
fn a_skipped_command_is_detected() {
    assert_detected(Bug::CommandSkipped, DEFAULT_SCENARIO.faults, &["members_agree"]);
}
