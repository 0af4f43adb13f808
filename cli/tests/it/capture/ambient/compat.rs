//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use super::*;

#[test]
fn listeners_without_a_port_take_the_usual_inbound_port() {
    let setup = TestSetup::new();
    let listeners = inside(&setup.outside, || Listeners::bind(ListenerPorts::default())).unwrap();
    assert_eq!(listeners.inbound_port(), ports::INBOUND);
}
