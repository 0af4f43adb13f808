//! The diagnosis follows the calls to the cause, from the review of one cluster to the status in another.

mod story;

use self::story::{Call, Story, call, queries};
use crate::api::{
    Level,
    overview::{ProblemKind, Situation},
};

const HEALTHY: &str = "All 3 clusters are healthy.";

/// Returns each problem as `service` or `service < cause`, without the namespace.
fn order(situation: &Situation) -> Vec<String> {
    let names = situation.problems.iter().map(|problem| {
        let cause = problem.caused_by.as_ref().map(|cause| format!(" < {cause}")).unwrap_or_default();
        format!("{}{cause}", problem.service.as_deref().unwrap_or_default()).replace("shop/", "")
    });
    names.collect()
}

fn chain(situation: &Situation) -> Vec<String> {
    let hops = situation.problems[0].chain.iter();
    hops.map(|hop| format!("{} {}", hop.service, hop.change).trim_end().replace("shop/", "")).collect()
}

fn orders(failed: u64) -> [Call; 3] {
    [("visitors", "front"), ("front", "checkout"), ("checkout", "payment")]
        .map(|(caller, service)| call(caller, service, 30).failed(failed))
}

#[test]
fn the_cause_comes_first_with_its_chain_in_any_release_until_it_is_repaired() {
    for mut story in [Story::after(&orders(0)), Story::of_older_release(&orders(0))] {
        let situation = story.windows(2, &orders(18));
        assert_eq!(situation.headline, "shop/payment is failing. shop/checkout and shop/front are affected too.");
        assert_eq!(order(&situation), ["payment", "checkout < payment", "front < payment"]);
        let change = "60 % fail, usually 0 %";
        let hops = [
            "visitors".to_owned(),
            format!("front {change}"),
            format!("checkout {change}"),
            format!("payment {change}"),
        ];
        assert_eq!(chain(&situation), hops);
        assert!(situation.problems[2].remedy.starts_with("look at shop/payment first"), "{situation:?}");
        assert_eq!(story.windows(1, &orders(0)).headline, HEALTHY);
    }
}

#[test]
fn a_service_that_makes_calls_is_not_blamed_before_their_results_have_arrived() {
    let mut story = Story::after(&orders(0));
    let mut early = orders(0);
    early[0] = early[0].clone().failed(30);
    let situation = story.windows(1, &early);
    assert_eq!(situation.headline, "Requests are failing, and the cause is not known yet.");
    assert_eq!((situation.level, order(&situation)), (Level::Critical, vec![]));
    assert_eq!(order(&story.windows(1, &orders(30)))[0], "payment");
}

#[test]
fn a_slow_leaf_is_named_although_each_of_its_answers_takes_a_fraction_of_a_second() {
    let pages =
        |leaf_ms| [call("visitors", "front", 6).taking(9 * leaf_ms), call("front", "currency", 54).taking(leaf_ms)];
    let situation = Story::after(&pages(5)).windows(2, &pages(250));
    assert_eq!(situation.headline, "shop/currency is slow. shop/front is affected too.");
    assert_eq!(chain(&situation), ["visitors", "front 2500 ms, usually 40 ms", "currency 250 ms, usually 4 ms"]);
}

#[test]
fn a_small_delay_of_a_callee_does_not_excuse_a_large_one_of_its_caller() {
    let pages =
        |front_ms, leaf_ms| [call("visitors", "front", 30).taking(front_ms), call("front", "ads", 30).taking(leaf_ms)];
    assert_eq!(order(&Story::after(&pages(20, 5)).windows(4, &pages(2500, 40))), ["front"]);
}

#[test]
fn the_distance_of_a_caller_that_has_moved_does_not_excuse_a_service_that_is_slow_for_another() {
    let pages = |leaf_ms, batch: Call| {
        let leaf = call("front", "ratings", 30).to("eu-west-1").taking(leaf_ms);
        [call("visitors", "front", 30).taking(leaf_ms), leaf, batch]
    };
    let mut story = Story::after(&pages(60, call("batch", "ratings", 30)));
    let moved = || call("batch", "ratings", 30).to("eu-west-1").taking(60);
    assert_eq!(story.windows(6, &pages(60, moved())).headline, HEALTHY);
    let situation = story.windows(4, &pages(900, moved()));
    assert_eq!(situation.headline, "shop/ratings is slow. shop/front is affected too.");
}

#[test]
fn a_store_is_named_whether_its_clients_give_up_or_wait_or_lose_their_connections() {
    let store = |begun, answered| queries("cart", "store", begun, answered);
    for (first, later, kind) in [
        (store(20, 0).abandoned(20), store(20, 0).abandoned(20), ProblemKind::Hanging),
        (store(5, 0).waiting(5), store(0, 0).waiting(5), ProblemKind::Hanging),
        (store(20, 0), store(20, 0), ProblemKind::Errors),
    ] {
        let mut story = Story::after(&[call("web", "cart", 20), store(20, 20)]);
        story.windows(1, &[call("web", "cart", 20).failed(20), first]);
        let situation = story.windows(8, &[call("web", "cart", 20).failed(20), later]);
        assert_eq!(order(&situation), ["store", "cart < store"], "{situation:?}");
        assert_eq!((situation.problems[0].kind, situation.problems[0].chain[2].protocol.as_str()), (kind, "tcp"));
    }
}

#[test]
fn the_new_connections_to_a_store_that_closes_each_one_are_no_successes() {
    let mut story = Story::after(&[queries("cart", "store", 20, 20)]);
    let situation = story.windows(4, &[queries("cart", "store", 20, 0).opening(20)]);
    assert!(situation.problems[0].text.contains("100 % of its queries"), "{situation:?}");
}

#[test]
fn a_past_delay_hides_no_requests_that_the_callers_proxy_fails() {
    let mut story = Story::after(&[call("blog", "stars", 10)]);
    story.windows(4, &[call("blog", "stars", 10).taking(900)]);
    let situation = story.windows(8, &[call("blog", "stars", 10).failed(10).to("")]);
    let kinds: Vec<_> = situation.problems.iter().map(|problem| problem.kind).collect();
    assert_eq!(kinds, [ProblemKind::RequestsFail], "{situation:?}");
}

#[test]
fn goodbyes_one_way_streams_and_blocking_reads_are_no_fault() {
    let usual = [queries("a", "db", 40, 20), queries("b", "syslog", 9, 0).abandoned(9), queries("c", "queue", 50, 50)];
    let mut story = Story::after(&usual);
    let [goodbyes, logs, _] = usual;
    story.windows(1, &[goodbyes.clone(), logs.clone(), queries("c", "queue", 5, 0).waiting(5)]);
    assert_eq!(story.windows(8, &[goodbyes, logs, queries("c", "queue", 0, 0).waiting(5)]).headline, HEALTHY);
}

#[test]
fn a_new_status_code_shows_beside_a_frequent_one() {
    let cart = || call("front", "cart", 40).answered_with(5, 12);
    let mut story = Story::after(&[call("visitors", "front", 40), cart()]);
    let situation = story.windows(2, &[call("visitors", "front", 40).failed(8), cart().answered_with(9, 8)]);
    assert_eq!(
        situation.headline,
        "us-east-1 rejects requests to shop/cart with FAILED_PRECONDITION. shop/front is affected too."
    );
    assert_eq!(chain(&situation)[2], "cart 20 % get FAILED_PRECONDITION, usually 0 %");
}

#[test]
fn visitors_who_ask_for_missing_pages_raise_no_alarm() {
    let mut story = Story::after(&[call("visitors", "front", 40)]);
    assert_eq!(story.windows(6, &[call("visitors", "front", 100).answered_with(404, 60)]).headline, HEALTHY);
}

#[test]
fn what_was_broken_before_explains_nothing_whether_or_not_it_ever_worked() {
    let pages = |front, ads| [call("visitors", "front", 30).failed(front), call("front", "ads", 30).failed(ads)];
    for ads_at_first in [0, 30] {
        let mut story = Story::after(&pages(0, ads_at_first));
        assert_eq!(order(&story.windows(12, &pages(0, 30))), ["ads"]);
        let situation = story.windows(2, &pages(30, 30));
        assert!(situation.headline.starts_with("shop/front is failing."), "{situation:?}");
        assert_eq!(order(&situation), ["front", "ads"]);
        assert!(!situation.problems[0].remedy.contains("ads"), "{situation:?}");
    }
}

#[test]
fn a_fault_that_traffic_has_just_moved_to_is_the_cause() {
    let mut story = Story::after(&orders(0));
    let [front, checkout, payment] = orders(30);
    let situation = story.windows(2, &[front, checkout, payment.to("us-west-1")]);
    assert_eq!(order(&situation)[0], "payment");
    assert_eq!(situation.problems[0].cluster.as_deref(), Some("us-west-1"));
}

#[test]
fn three_failures_of_a_rare_call_weigh_as_much_as_three_of_a_busy_one() {
    let mut story = Story::after(&[call("front", "payment", 1)]);
    let mut order_once = || {
        story.windows(1, &[call("front", "payment", 1).failed(1)]);
        order(&story.windows(5, &[]))
    };
    assert_eq!([order_once(), order_once(), order_once()], [vec![], vec![], vec!["payment"]]);
}

#[test]
fn the_rare_failures_at_a_standby_are_over_once_it_gets_no_more_requests() {
    for (cluster, a_minute_later) in [("us-west-1", vec![]), ("us-east-1", vec!["payment"])] {
        let usual = [call("front", "payment", 30)];
        let mut story = Story::after(&[usual[0].clone(), call("cron", "payment", 1)]).with_standbys("payment");
        let failure = [usual[0].clone(), call("cron", "payment", 1).to(cluster).failed(1)];
        for _ in 0..3 {
            story.windows(1, &failure);
            story.windows(24, &usual);
        }
        let situation = story.windows(1, &failure);
        assert!(situation.problems[0].text.contains(cluster), "{situation:?}");
        assert_eq!(order(&story.windows(12, &usual)), a_minute_later, "{cluster}");
    }
}

#[test]
fn the_candidates_are_named_if_a_call_has_failed_at_the_same_time_but_is_too_rare() {
    let pages = |front, auth| [call("visitors", "front", 100).failed(front), call("front", "auth", 4).failed(auth)];
    let situation = Story::after(&pages(0, 0)).windows(6, &pages(100, 4));
    assert_eq!(
        situation.headline,
        "shop/front is failing. The cause may also be shop/auth: the evidence does not decide."
    );
    assert_eq!(situation.problems[0].candidates, ["shop/front", "shop/auth"]);
}

#[test]
fn services_that_call_each_other_are_both_candidates() {
    let ring = |failed| [("visitors", "a"), ("a", "b"), ("b", "a")].map(|(from, to)| call(from, to, 30).failed(failed));
    let situation = Story::after(&ring(0)).windows(6, &ring(30));
    assert_eq!(situation.problems[0].candidates, ["shop/b", "shop/a"], "{situation:?}");
}

#[test]
fn the_callers_own_circuit_breaker_is_named_and_not_the_destination() {
    let mut story = Story::after(&[call("web", "cart", 40)]);
    let situation = story.windows(2, &[call("web", "cart", 10), call("web", "cart", 30).overflowed()]);
    assert_eq!(situation.headline, "The circuit breaker of shop/web refuses requests to shop/cart.");
    let [problem] = &situation.problems[..] else { panic!("{situation:?}") };
    assert!(problem.text.starts_with("the circuit breaker of shop/web in us-east-1 refuses 75 %"), "{problem:?}");
    assert!(problem.remedy.contains("`connectionPool`"), "{problem:?}");
}

#[test]
fn usual_failures_and_a_long_tail_raise_no_alarm_at_any_rate() {
    let mut random = fastrand::Rng::with_seed(1);
    for requests in [1, 10, 200] {
        let mut story = Story::after(&[]);
        for _ in 0..150 {
            let mut count = |chance: f64| (0..requests).filter(|_| random.f64() < chance).count() as u64;
            let slow = count(0.1);
            let failed = count(0.005).min(requests - slow);
            let calls = [call("web", "cart", requests - slow).failed(failed), call("web", "cart", slow).taking(900)];
            let situation = story.windows(1, &calls);
            assert_eq!(situation.level, Level::Ok, "{requests} requests a window: {situation:?}");
        }
    }
}

#[test]
fn a_long_chain_keeps_the_hops_near_its_cause() {
    let hops = |failed| (0..100).map(move |hop| call(&format!("s{hop}"), &format!("s{}", hop + 1), 30).failed(failed));
    let situation = Story::after(&Vec::from_iter(hops(0))).windows(2, &Vec::from_iter(hops(30)));
    assert_eq!(order(&situation)[..2], ["s100", "s99 < s100"]);
    assert_eq!(chain(&situation).len(), 12);
}
