//! Operations outlive the files of control, and end without their origin.

use super::*;

fn card(operations: &Operations) -> Content {
    Content::ClusterInfo(ClusterInfo { operation_ends: Some(Box::new(operations.ends())), ..ClusterInfo::default() })
}

fn cancellation(origin: &str) -> Cancellation {
    Cancellation { origin: name(origin), name: "drain-eu".into(), created_ms: 1, ended: cancelled_by("bob", "done") }
}

impl VirtualControl {
    fn start(&mut self, operation: Operation) {
        self.operations.add(Operation { created_ms: self.at.unix_ms, ..operation });
        self.refresh(true);
    }

    /// Returns what the federation holds once everything is published.
    fn statements(&self) -> Vec<Content> {
        self.operations.local().cloned().map(Content::Operation).chain([card(&self.operations)]).collect()
    }

    fn restart_with(&mut self, files: SavedState, statements: &[Content]) {
        self.operations = Operations::from_saved(name("east"), files);
        self.operations.adopt(statements, self.at.unix_ms);
        self.refresh(true);
    }

    fn receive_cancellation(&mut self, from: &str, cancellation: Cancellation) {
        let mut canceller = Operations::from_saved(name(from), SavedState::default());
        assert!(canceller.cancel_remote(cancellation));
        Arc::make_mut(self.remote_clusters.contents.entry(name(from)).or_default()).insert(Arc::new(card(&canceller)));
        self.refresh(true);
    }

    fn in_force(&self) -> Vec<&str> {
        self.operations.list(self.at.now).map(|active| active.operation.name.as_str()).collect()
    }
}

#[test]
fn a_control_without_files_continues_a_drain_where_it_was() {
    let mut control = VirtualControl::new();
    control.start(drain(100, 86_400));
    control.advance(50);
    control.restart_with(SavedState::default(), &control.statements());
    assert!((control.remaining_share() - 0.5).abs() < 0.02, "{}", control.remaining_share());
    control.advance(50);
    let published = control.operations.find_local("drain-eu").unwrap();
    assert_eq!(published.elapsed, Duration::from_secs(100), "other clusters learn that the ramp is complete");
}

#[test]
fn the_newer_of_the_files_and_the_federation_decides_however_old_the_other_is() {
    let mut control = VirtualControl::new();
    let steps: [fn(&mut VirtualControl); 7] = [
        |_| {},
        |control| control.start(drill(86_400)),
        |control| control.start(drain(0, 86_400)),
        |control| assert!(control.operations.cancel("drain-eu", cancelled_by("bob", ""))),
        |control| control.advance(3601),
        |control| assert!(control.operations.find_local("drain-eu").is_none()),
        |control| control.start(drain(0, 86_400)),
    ];
    let mut copies = vec![];
    for step in steps {
        step(&mut control);
        control.advance(1);
        copies.push((control.operations.to_saved(), control.statements()));
        for (files, statements) in &copies {
            let mut restarted = VirtualControl { at: control.at, ..VirtualControl::new() };
            restarted.restart_with(files.clone(), &control.statements());
            assert_eq!(restarted.in_force(), control.in_force(), "with older files");
            restarted.restart_with(control.operations.to_saved(), statements);
            assert_eq!(restarted.in_force(), control.in_force(), "with an older federation");
        }
    }
}

#[test]
fn an_operation_started_before_the_adoption_wins_over_one_from_a_clock_that_ran_ahead() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(0, 300));
    let earlier = Operation { created_ms: 9_000_000, ended: Some(Ended::default()), ..drain(0, 300) };
    control.operations.adopt(&[Content::Operation(earlier)], control.at.unix_ms);
    control.refresh(false);
    assert_eq!(control.in_force(), ["drain-eu"]);
}

#[test]
fn a_cancellation_counts_only_from_an_operator_and_only_for_the_operation_that_it_names() {
    let mut control = VirtualControl::new();
    control.receive("eu", drain(0, 300));
    control.receive_cancellation("stranger", cancellation("eu"));
    control.receive_cancellation("us", cancellation("stranger"));
    control.receive_cancellation("us", Cancellation { ended: Ended::default(), ..cancellation("eu") });
    assert_eq!(control.in_force(), ["drain-eu"]);
    control.receive_cancellation("us", cancellation("eu"));
    assert!(control.in_force().is_empty());
    assert_eq!(control.last_event().author, "bob at us");
    control.receive("eu", Operation { created_ms: 2, ..drain(0, 300) });
    control.refresh(true);
    assert_eq!(control.in_force(), ["drain-eu"]);
}

#[test]
fn the_origin_publishes_the_end_of_what_an_operator_has_cancelled() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(0, 300));
    control.receive_cancellation("us", cancellation("east"));
    control.advance(1);
    assert_eq!(control.operations.find_local("drain-eu").unwrap().ended, Some(cancelled_by("bob (from us)", "done")));
    assert_eq!(control.changes(), ["started for 5m", "cancelled"]);
}

#[test]
fn an_end_without_the_origin_outlives_the_files_and_is_dropped_after_the_origin_has_confirmed_it() {
    for is_cancelled in [true, false] {
        let mut control = VirtualControl::new();
        control.receive("us", drain(0, 300));
        if is_cancelled {
            assert!(control.operations.cancel_remote(cancellation("us")));
            assert!(!control.operations.is_committed("drain-eu"));
        }
        (0..4).for_each(|_| control.advance(3600));
        control.restart_with(SavedState::default(), &control.statements());
        assert!(control.in_force().is_empty());
        control.receive("us", Operation { ended: Some(Ended::default()), ..drain(0, 300) });
        (0..2).for_each(|_| control.advance(3600));
        assert!(control.operations.ends().cancellations.is_empty());
    }
}

#[test]
fn an_inherited_operation_that_has_ended_is_not_inherited_again() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(0, 300));
    control.refresh(true);
    control.operations.inherit(&[name("us")], control.at.now);
    assert!(control.operations.cancel("drain-eu", cancelled_by("bob", "")));
    control.operations.inherit(&[name("us")], control.at.now);
    assert!(control.operations.find_local("drain-eu").unwrap().ended.is_some());
}
