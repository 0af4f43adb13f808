//! When a stream gives up.

use super::*;
use crate::snapshot::{
    Builder,
    tests::{common, further},
};

#[test]
fn an_ejection_ends_only_a_stream_that_has_long_been_without_a_leg() {
    let mut builder = Builder::new(common(), 1);
    let member = builder.apply(vec![], &[], true);
    builder.stage_further(&further(&Ejection {}));
    let ejected = builder.apply(vec![], &[], true);
    assert!(ends_by_ejection(&ejected, Reason::Loss, EJECTION_WAIT));
    assert!(!ends_by_ejection(&ejected, Reason::Loss, Duration::ZERO), "the gateway may only restart");
    assert!(!ends_by_ejection(&ejected, Reason::Silence, EJECTION_WAIT), "the leg may recover");
    assert!(!ends_by_ejection(&member, Reason::Loss, EJECTION_WAIT));
}
