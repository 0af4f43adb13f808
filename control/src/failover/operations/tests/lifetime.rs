//! How an operation starts, counts its time and ends, and what the history records of that.

use super::*;

#[test]
fn the_drain_of_a_lost_operator_goes_on_for_the_rest_of_its_time() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(100, 300));
    control.refresh(true);
    control.advance(200);
    control.operations.inherit(&[name("us")], control.at.now);
    control.withdraw("us");
    control.refresh(true);
    assert!(control.remaining_share().abs() < 1e-9);
    control.advance(101);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9);
}

#[test]
fn a_drain_reduces_the_share_gradually_expires_and_is_in_the_history() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(100, 300));
    assert!(control.refresh(false));
    control.advance(50);
    assert!((control.remaining_share() - 0.5).abs() < 0.02, "{}", control.remaining_share());
    control.advance(200);
    assert!(control.remaining_share().abs() < 1e-9);
    control.advance(50);
    control.advance(1);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9 && control.operations.list(control.at.now).count() == 0);
    assert_eq!(control.changes(), ["started for 5m", "expired"]);
    assert_eq!(control.last_event().author, "", "no operator cancelled it");
    assert!(
        control.operations.local().any(|operation| operation.ended == Some(Ended::default())),
        "its end is published"
    );
    control.advance(3601);
    assert_eq!(control.operations.local().count(), 0, "its end is published for an hour");
}

#[test]
fn a_wall_clock_jump_changes_no_operation_and_a_restart_continues_its_count() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(100, 300));
    control.refresh(true);
    control.at.unix_ms += 3_600_000;
    control.advance(50);
    assert!(
        (control.remaining_share() - 0.5).abs() < 0.02,
        "the local clock jumped by an hour: {}",
        control.remaining_share()
    );
    control.at.unix_ms -= 3_600_000;
    control.restart();
    assert!((control.remaining_share() - 0.5).abs() < 0.02, "after a restart: {}", control.remaining_share());
    assert_eq!(control.changes(), ["started for 5m"], "a restart is not recorded as a start");
}

#[test]
fn an_operation_is_uncommitted_until_it_is_in_the_log_and_so_is_its_end() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(0, 300));
    control.refresh(false);
    let is_uncommitted =
        |control: &VirtualControl| control.operations.list(control.at.now).all(|active| active.uncommitted);
    control.at.now += Duration::from_secs(5);
    control.refresh(false);
    assert!(is_uncommitted(&control), "no quorum");
    control.refresh(true);
    assert!(!is_uncommitted(&control));
    control.refresh(false);
    assert!(!is_uncommitted(&control), "an operation stays committed");
    control.operations.cancel("drain-eu", cancelled_by("bob", ""));
    control.refresh(false);
    assert!(!control.operations.is_committed("drain-eu"));
    control.refresh(true);
    assert!(control.operations.is_committed("drain-eu"));
}

#[test]
fn an_operation_is_not_listed_after_its_duration_even_before_the_next_refresh() {
    let mut control = VirtualControl::new();
    control.operations.add(drill(5));
    control.receive("us", drain(0, 5));
    control.refresh(true);
    let listed_after = |seconds| control.operations.list(control.at.now + Duration::from_secs(seconds)).count();
    assert_eq!([listed_after(4), listed_after(5)], [2, 0]);
}

#[test]
fn all_clusters_record_who_cancelled_an_operation_and_why() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(0, 300));
    control.refresh(true);
    assert!(control.operations.cancel("drain-eu", cancelled_by("bob", "the kernel is new")));
    assert!(!control.operations.cancel("drain-eu", cancelled_by("cid", "")), "it is cancelled already");
    control.refresh(false);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9 && !control.operations.is_committed("drain-eu"));
    let published: Vec<_> = control.operations.local().cloned().collect();
    let mut other = VirtualControl::new();
    other.receive("us", drain(0, 300));
    other.refresh(true);
    other.operations = Operations::from_saved(name("east"), other.operations.to_saved());
    other.receive("us", published[0].clone());
    other.refresh(true);
    other.refresh(true);
    for (control, at) in [(&control, "east"), (&other, "us")] {
        assert_eq!(control.changes(), ["started for 5m", "cancelled"]);
        let last = control.last_event();
        assert_eq!((last.reason.as_str(), last.author.clone()), ("the kernel is new", format!("bob at {at}")));
    }
}

#[test]
fn a_repeated_operation_replaces_the_last() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(0, 300));
    control.refresh(true);
    control.receive("us", Operation { created_ms: 2, ..drain(0, 600) });
    control.refresh(true);
    assert_eq!(control.changes(), ["started for 5m", "replaced", "started for 10m"]);
    control.withdraw("us");
    control.refresh(true);
    assert_eq!(
        (control.last_event().change.as_str(), control.last_event().reason.as_str()),
        ("ended", "us no longer publishes it")
    );
}

#[test]
fn an_operation_whose_origin_failed_expires_locally_and_is_recorded_once() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(0, 300));
    control.refresh(true);
    control.advance(299);
    assert!(control.remaining_share().abs() < 1e-9);
    control.advance(1);
    assert_eq!(control.operations.list(control.at.now).count(), 0, "it is no longer listed");
    control.restart();
    control.receive("us", Operation { ended: Some(Ended::default()), ..drain(0, 300) });
    control.refresh(true);
    assert_eq!(control.changes(), ["started for 5m", "expired"]);
}

#[test]
fn an_operation_received_late_keeps_its_elapsed_time() {
    let mut origin = VirtualControl::new();
    origin.operations.add(drain(0, 300));
    origin.refresh(true);
    origin.advance(100);
    let published: Vec<_> = origin.operations.local().cloned().collect();
    assert_eq!(published[0].elapsed, Duration::from_secs(100));
    let mut late = VirtualControl::new();
    late.receive("us", published[0].clone());
    late.refresh(true);
    late.advance(199);
    assert!(late.remaining_share().abs() < 1e-9);
    late.advance(1);
    assert_eq!(late.changes(), ["started for 5m", "expired"], "when its origin ends it too");
}
