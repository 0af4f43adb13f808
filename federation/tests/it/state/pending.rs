//! Changes of endpoints cause no write to the log, and never keep an operation or a rotation waiting.

use isthmus_federation::{
    batch::Pending,
    state::{KeyChange, KeyStep},
};
use isthmus_types::statement::Version;

use super::*;
use crate::simulation::fixtures::{self, statements, summary};

fn signed(cluster: &Cluster, content: &Content, number: u64) -> SignedStatement {
    fixtures::statement(cluster.name, content, Version { epoch: 1, number }, &cluster.key)
}

fn card() -> Content {
    Content::ClusterInfo(ClusterInfo::default())
}

/// Returns a log that has a summary of the group `a`, with the number 1.
fn log_with_summary(east: &Cluster) -> State {
    let mut log = bootstrapped(east);
    log.apply(statements(&[signed(east, &summary("a", 1), 1)]));
    log
}

fn pending(all: &[SignedStatement]) -> Pending {
    let mut pending = Pending::default();
    all.iter().for_each(|statement| pending.insert(statement));
    pending
}

#[test]
fn only_the_change_of_a_logged_summary_waits() {
    let east = Cluster::new("east");
    let log = log_with_summary(&east);
    let is_due = |content: Content| pending(&[signed(&east, &content, 2)]).is_due(&log, "east");
    assert!(!is_due(summary("a", 2)));
    assert!(is_due(summary("b", 2)));
    assert!(is_due(Content::Deleted { key: summary("a", 1).key() }));
    assert!(is_due(card()));
}

#[test]
fn a_statement_counts_as_committed_once_the_changes_before_it_are_written() {
    let east = Cluster::new("east");
    let mut log = log_with_summary(&east);
    let change = signed(&east, &summary("a", 2), 2);
    let card = signed(&east, &card(), 3);
    let mut pending = pending(&[change.clone(), card.clone()]);
    let mut commit = |statement: SignedStatement, pending: &mut Pending| {
        pending.remove(&statement);
        log.apply(statements(&[statement]));
        (pending.committed_version(&log, "east").number, pending.is_due(&log, "east"))
    };
    assert_eq!(commit(card, &mut pending), (1, true));
    pending.insert(&signed(&east, &summary("a", 3), 4));
    assert_eq!(commit(change, &mut pending), (3, false), "the later change holds nothing back");
}

#[test]
fn a_summary_that_is_signed_again_with_a_new_key_does_not_wait() {
    let old = Cluster::new("east");
    let new = Cluster::new("east");
    let mut log = log_with_summary(&old);
    let step = |step, version| KeyChange::new(step, "east", version, &new.key).sign("mesh", "east", &old.key);
    log.apply(step(KeyStep::Announce, 1));
    assert!(!pending(&[signed(&old, &summary("a", 2), 2)]).is_due(&log, "east"));
    log.apply(step(KeyStep::Switch, 2));
    let again = [signed(&new, &summary("a", 2), 3)];
    assert!(pending(&again).is_due(&log, "east"));
    log.apply(statements(&again));
    assert!(!pending(&[signed(&new, &summary("a", 3), 4)]).is_due(&log, "east"));
}
