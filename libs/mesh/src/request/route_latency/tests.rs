//! Which requests are one route, and when giving up on one is a failure.

use super::{
    Wait::{AfterRequest, WhileSending},
    *,
};

const SECOND: Duration = Duration::from_secs(1);
const FAST: Duration = Duration::from_millis(100);

fn orders() -> RouteClass {
    RouteClass::of(b"/v1/orders/17")
}

/// Answers one request a second, and returns the time after the last.
fn answer(routes: &mut RouteLatencies, count: u32, latency: Duration, from: Duration) -> Duration {
    (0..count).for_each(|number| routes.answered(orders(), AfterRequest(latency), false, from + SECOND * number));
    from + SECOND * count
}

#[test]
fn the_ids_in_a_path_do_not_change_its_route() {
    assert_eq!(orders(), RouteClass::of(b"/v1/orders/4711"));
    assert_eq!(orders(), RouteClass::of(b"/v1/orders/fe6a-41d2"));
    assert_ne!(orders(), RouteClass::of(b"/v1/orders/17/poll"));
    assert_ne!(orders(), RouteClass::of(b"/v2/orders/17"));
    assert_ne!(RouteClass::of(b"/jobs?id=1"), RouteClass::of(b"/jobs?id=1&wait=30"));
    assert_ne!(RouteClass::of(b"/s3.Store/Get"), RouteClass::of(b"/s3.Store/Watch"));
    assert_ne!(orders(), RouteClass::of(b"/v1/events/17"));
    assert_ne!(RouteClass::of(b"/pods"), RouteClass::of(b"/pods?watch=true"));
}

#[test]
fn giving_up_is_a_failure_only_long_after_the_usual_latency() {
    let mut routes = RouteLatencies::default();
    let now = answer(&mut routes, 40, FAST, Duration::ZERO);
    assert!(!routes.abandoned(orders(), AfterRequest(2 * FAST), true, now));
    assert!(routes.abandoned(orders(), AfterRequest(4 * FAST), false, now));
}

#[test]
fn a_route_that_was_never_answered_hangs_only_if_nothing_else_is_answered() {
    let mut routes = RouteLatencies::default();
    assert!(!routes.is_never_answered(orders()));
    assert!(!routes.abandoned(orders(), AfterRequest(30 * SECOND), false, 30 * SECOND));
    assert!(routes.abandoned(orders(), AfterRequest(30 * SECOND), true, 30 * SECOND));
    assert!(routes.is_never_answered(orders()));
}

#[test]
fn a_poll_that_is_answered_at_once_or_cancelled_is_not_overdue() {
    let mut routes = RouteLatencies::default();
    routes.abandoned(orders(), AfterRequest(30 * SECOND), false, Duration::ZERO);
    for round in 1..100 {
        let now = answer(&mut routes, 1, Duration::from_millis(1), 31 * SECOND * round);
        assert!(!routes.abandoned(orders(), AfterRequest(30 * SECOND), true, now + 30 * SECOND), "round {round}");
    }
}

#[test]
fn an_outage_does_not_become_usual() {
    let mut routes = RouteLatencies::default();
    let mut now = answer(&mut routes, 40, FAST, Duration::ZERO);
    for _ in 0..10_000 {
        assert!(routes.abandoned(orders(), AfterRequest(2 * SECOND), false, now));
        now = answer(&mut routes, 1, 19 * FAST, now);
    }
    assert!(routes.usual(orders()).unwrap() < 2 * FAST);
}

#[test]
fn a_slow_start_is_soon_forgotten() {
    let mut routes = RouteLatencies::default();
    let now = answer(&mut routes, 40, SECOND, Duration::ZERO);
    answer(&mut routes, 200, FAST, now);
    assert!(routes.usual(orders()).unwrap() < 2 * FAST);
}

#[test]
fn a_caller_that_leaves_while_it_sends_has_met_a_failure_only_if_the_route_answers_meanwhile() {
    for (usual, is_overdue) in [(AfterRequest(FAST), false), (WhileSending(FAST), true)] {
        let mut routes = RouteLatencies::default();
        routes.answered(orders(), usual, false, SECOND);
        assert_eq!(routes.abandoned(orders(), WhileSending(5 * SECOND), true, 6 * SECOND), is_overdue);
    }
    assert!(!RouteLatencies::default().abandoned(orders(), WhileSending(5 * SECOND), true, 6 * SECOND));
}

#[test]
fn one_caller_that_ends_its_stream_early_does_not_hide_a_hang_from_the_others() {
    let chat = RouteClass::of(b"/chat");
    let quick = Duration::from_millis(5);
    let mut routes = RouteLatencies::default();
    for wait in [Wait::WhileSending(quick), Wait::WhileSending(quick), Wait::AfterRequest(quick)] {
        routes.answered(chat, wait, false, Duration::ZERO);
    }
    assert!(routes.abandoned(chat, Wait::WhileSending(Duration::from_secs(1)), false, Duration::from_secs(1)));
}

#[test]
fn words_that_never_come_back_share_a_route_and_a_poll_gets_its_own() {
    let mut routes = RouteLatencies::default();
    let slug = |number: u32| String::from_iter(number.to_string().bytes().map(|digit| char::from(digit + 49)));
    let mut overdue_polls = 0;
    for number in 0..3000 {
        let now = FAST * number;
        let page = routes.classify(RouteClass::of(format!("/users/{}/{}", slug(number), slug(number * 7)).as_bytes()));
        assert!(number < 20 || routes.usual(page).is_some_and(|usual| usual < 4 * FAST), "page {number}");
        routes.answered(page, AfterRequest(FAST), false, now);
        if number > 100 && number % 3 == 0 {
            let poll = routes.classify(RouteClass::of(format!("/users/{}/poll", slug(number)).as_bytes()));
            overdue_polls += u32::from(routes.abandoned(poll, AfterRequest(2 * SECOND), false, now));
        }
    }
    assert!(overdue_polls <= u32::from(MIN_REQUESTS), "{overdue_polls}");
}

#[test]
fn a_short_timeout_shows_a_failure_once_nothing_is_answered() {
    let mut routes = RouteLatencies::default();
    let now = answer(&mut routes, 40, FAST, Duration::ZERO);
    let overdue = [(); 5].map(|()| routes.abandoned(orders(), AfterRequest(2 * FAST), false, now));
    assert_eq!(overdue, [false, false, false, true, true]);
}
