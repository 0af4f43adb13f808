//! When a stream gives up.

use isthmus_mesh::model::{Drained, Resource};
use isthmus_runtime::feed::Body;

use super::*;
use crate::snapshot::{
    Builder,
    tests::{common, upsert},
};

/// Returns a snapshot in which the resource of drains has this JSON.
fn snapshot(json: &str) -> Snapshot {
    let mut drained = upsert(Resource::Drained(Drained::default()));
    drained.body = Body::new(Drained::KEY, json.as_bytes());
    Builder::new(common(), 1).apply(vec![drained], &[], true)
}

#[test]
fn an_ejection_ends_only_a_stream_that_has_long_been_without_a_leg() {
    let ejected = snapshot(r#"{"kind":"drained","isEjected":true}"#);
    assert!(ends_by_ejection(&ejected, Reason::Loss, EJECTION_WAIT));
    assert!(!ends_by_ejection(&ejected, Reason::Loss, Duration::ZERO), "the gateway may only restart");
    assert!(!ends_by_ejection(&ejected, Reason::Silence, EJECTION_WAIT), "the leg may recover");
    assert!(!ends_by_ejection(&snapshot(r#"{"kind":"drained"}"#), Reason::Loss, EJECTION_WAIT));
}
