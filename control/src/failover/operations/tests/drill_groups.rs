//! The drills of one command stop together.

use super::*;

/// Returns drills of us, eu and east that differ only in their cluster and their start. That of eu does harm.
fn similar_drills() -> [Operation; 3] {
    [("us", 1), ("eu", 2), ("east", 3)].map(|(cluster, created_ms)| {
        let action = Action::Drill { cluster: name(cluster) };
        Operation { name: action.operation_name(), action, created_ms, ..drill(300) }
    })
}

fn running_drills(control: &VirtualControl) -> Vec<&str> {
    let running = control.operations.list(control.at.now).filter(|active| active.aborted.is_none());
    running.map(|active| active.operation.name.as_str()).collect()
}

#[test]
fn a_drill_stops_those_of_its_group_and_no_other_that_looks_the_same() {
    let mut origin = VirtualControl::new();
    let mut other = VirtualControl::new();
    for (drill, group) in similar_drills().into_iter().zip([7, 7, 8]) {
        origin.operations.add(drill.clone());
        origin.operations.set_group(&drill.name, group);
        other.receive("us", drill);
    }
    origin.refresh(true);
    origin.restart();
    let mut annex = Annex::default();
    annex.drill_groups = origin.operations.local_groups();
    let contents = Arc::make_mut(other.remote_clusters.contents.get_mut(&name("us")).unwrap());
    contents.insert(Arc::new(Content::ClusterInfo(ClusterInfo::default())));
    contents.set_annex(Some(annex));
    for mut control in [origin, other] {
        control.traffic.only_eu_serves = true;
        control.refresh(true);
        assert_eq!(running_drills(&control), ["drill-east"]);
        control.advance(300);
        control.remote_clusters.contents.clear();
        control.refresh(true);
        assert!(control.operations.saved.groups.is_empty());
    }
}

#[test]
fn drills_without_a_group_stop_together_if_they_look_like_one_command() {
    let mut control = VirtualControl::new();
    control.traffic.only_eu_serves = true;
    for (cluster, created_ms) in [("us", 1), ("eu", 2), ("east", 900), ("stranger", 60_000)] {
        let action = Action::Drill { cluster: name(cluster) };
        control.operations.add(Operation { name: action.operation_name(), action, created_ms, ..drill(300) });
        control.refresh(true);
    }
    let running = control.operations.list(control.at.now).filter(|active| active.aborted.is_none());
    assert_eq!(running.map(|active| active.operation.name.as_str()).collect::<Vec<_>>(), ["drill-stranger"]);
}
