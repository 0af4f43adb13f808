//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use isthmus_types::statement::{Content, Heartbeat, TrustBundle, lww_map::next_epoch};

#[test]
fn only_a_heartbeat_is_not_durable() {
    let bundle = TrustBundle { trust_domain: "east.mesh".parse().unwrap(), roots: vec![] };
    assert!(Content::TrustBundle(bundle).is_durable());
    assert!(!Content::Heartbeat(Heartbeat::default()).is_durable());
}

#[test]
fn the_next_epoch_is_above_all_known_ones() {
    assert_eq!(next_epoch([3, 7, 5]), 8);
    assert_eq!(next_epoch([]), 1);
    assert_eq!(next_epoch([u64::MAX]), u64::MAX);
}
