//! Which bodies can be sent again, and what they hold meanwhile.

use super::*;
use crate::protocol::body::scripted::{arrived, fed, in_frames, pattern};

/// Returns a body whose first attempt has sent all of it.
fn sent(length: usize, frame_size: usize) -> ReplayableBody {
    let body = ReplayableBody::new(in_frames(&pattern(length), frame_size));
    assert_eq!(arrived(&mut body.attempt()).unwrap().len(), length);
    body
}

fn fill_budget() -> Vec<ReplayableBody> {
    (0..MAX_KEPT_ON_WORKER / MAX_KEPT).map(|_| sent(MAX_KEPT, 100_000)).collect()
}

#[test]
fn a_body_of_up_to_one_mebibyte_is_sent_again_whatever_its_frames() {
    for frame_size in [100, 9_000, MAX_KEPT] {
        let body = sent(MAX_KEPT, frame_size);
        for _ in 0..2 {
            assert!(body.reserve() && !body.is_empty());
            assert!(arrived(&mut body.attempt()).unwrap() == pattern(MAX_KEPT), "in frames of {frame_size}");
        }
        assert!(!sent(MAX_KEPT + 1, frame_size).reserve());
    }
    assert_eq!(BUDGET.with(Budget::used), 0);
}

#[test]
fn the_last_attempt_gets_what_was_kept_and_then_the_rest() {
    let (feed, source) = fed();
    let body = ReplayableBody::new(source);
    let mut first = body.attempt();
    [b"a", b"b"].iter().for_each(|data| feed.data(*data));
    assert_eq!(arrived(&mut first).unwrap(), b"ab");
    assert!(body.reserve());
    let mut last = body.attempt();
    body.stop_buffering();
    feed.data(b"c");
    assert!(arrived(&mut first).is_err());
    assert_eq!(arrived(&mut last).unwrap(), b"abc");
    drop((body, last));
    assert!(feed.is_released(), "the first attempt does not hold the client's body");
}

#[test]
fn an_upload_waits_from_the_decision_to_retry_and_goes_on_if_no_retry_follows() {
    let (feed, source) = fed();
    let body = ReplayableBody::new(source);
    let mut first = body.attempt();
    assert!(body.reserve());
    feed.data(&pattern(2 * MAX_KEPT));
    assert_eq!(arrived(&mut first).unwrap().len(), 0);
    drop(body);
    assert_eq!(arrived(&mut first).unwrap().len(), 2 * MAX_KEPT);
}

#[test]
fn a_full_budget_costs_the_oldest_body_its_retry_and_no_short_one() {
    let short = sent(ALWAYS_KEPT, 1_000);
    let stalled = fill_budget();
    let newest = sent(MAX_KEPT, 100_000);
    assert_eq!(BUDGET.with(Budget::used), MAX_KEPT_ON_WORKER);
    assert_eq!([&short, &stalled[0], &stalled[1], &newest].map(ReplayableBody::reserve), [true, false, true, true]);
}

#[test]
fn a_retry_keeps_its_body_from_newer_requests_until_its_reservation_runs_out() {
    let retried = fill_budget();
    assert!(retried.iter().all(ReplayableBody::reserve));
    assert!(!sent(MAX_KEPT, 100_000).reserve());
    retried[3].0.borrow_mut().reserved_until = Duration::ZERO;
    assert!(sent(MAX_KEPT, 100_000).reserve());
    assert!(arrived(&mut retried[3].attempt()).is_err(), "a part of the body must not pass for all of it");
    assert_eq!(arrived(&mut retried[0].attempt()).unwrap().len(), MAX_KEPT);
}

#[test]
fn a_pod_makes_room_only_among_its_own_bodies() {
    let [noisy, quiet] = [(); 2].map(|()| memory::Budget::new(4 * MAX_KEPT));
    let neighbour = memory::within(&quiet, || sent(MAX_KEPT, 1_000));
    let bodies: Vec<_> = memory::within(&noisy, || (0..6).map(|_| sent(MAX_KEPT, 1_000)).collect());
    assert!(noisy.used() < 4 * MAX_KEPT);
    assert_eq!([&neighbour, &bodies[0], &bodies[5]].map(ReplayableBody::reserve), [true, false, true]);
    assert_eq!(BUDGET.with(Budget::used), 0);
    drop(bodies);
    assert_eq!(noisy.used(), 0);
}

#[test]
fn a_pod_whose_memory_is_spent_keeps_only_the_shortest_bodies() {
    memory::within(&memory::Budget::new(0), || {
        assert!(sent(memory::FLOOR, 1_000).reserve());
        assert!(!sent(memory::FLOOR + 1, 1_000).reserve());
    });
}

#[test]
fn the_response_frees_the_budget() {
    let body = sent(MAX_KEPT, 100_000);
    assert_eq!(BUDGET.with(Budget::used), MAX_KEPT);
    body.stop_buffering();
    assert_eq!(BUDGET.with(Budget::used), 0);
}

#[test]
fn an_offer_waits_rather_than_outgrow_what_is_kept_and_goes_on_with_its_response() {
    let whole = pattern(3 * MAX_KEPT);
    let body = ReplayableBody::new(in_frames(&whole, 10_000));
    let exchange = Exchange::default();
    assert!(arrived(&mut body.offer(&exchange)).unwrap().len() <= MAX_KEPT + 10_000);
    let _newer = fill_budget();
    assert!(body.reserve());
    let mut second = body.offer(&exchange);
    let beginning = arrived(&mut second).unwrap();
    body.stop_buffering();
    assert!([beginning, arrived(&mut second).unwrap()].concat() == whole);
}
