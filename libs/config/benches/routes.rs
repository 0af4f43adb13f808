//! What it costs to choose a route among few and among many: `cargo bench -p isthmus-config --bench routes`.
//!
//! Requests go to ten routes from the first to the last. In the last column they go to all routes in turn, which adds the
//! misses of the processor's caches.

#![allow(clippy::unwrap_used, reason = "a benchmark stops at the first error")]

use std::{collections::BTreeMap, hint::black_box, time::Instant};

use isthmus_mesh::{
    model::{HttpMatch, HttpRoute, Pattern, StringMatch},
    request::route::{HostTable, RequestHead, RouteTable, Source},
};

const REQUESTS: usize = 20_000;
const ROUNDS: usize = 15;

fn condition(kind: &str, number: usize) -> HttpMatch {
    let mut rule = HttpMatch::default();
    match kind {
        "prefix" => rule.uri = Some(StringMatch::Prefix(format!("/api/s{number}/"))),
        "exact" => rule.uri = Some(StringMatch::Exact(format!("/api/s{number}/books"))),
        "regex" => rule.uri = Some(StringMatch::Regex(Pattern::new(&format!("/api/s{number}/[a-z]+")).unwrap())),
        _ => rule.headers = [("x-tenant".into(), StringMatch::Exact(format!("t{number}")))].into(),
    }
    rule
}

/// Returns the nanoseconds for finding host and route, in the fastest round.
fn cost(kind: &str, hosts: usize, routes: usize, used: usize) -> f64 {
    let per_host = routes / hosts;
    let host = |number: usize| format!("h{}.shop.example", number / per_host);
    let route = |number| HttpRoute { matches: vec![condition(kind, number)], ..HttpRoute::default() };
    let table = |first| (host(first), RouteTable::new((first..first + per_host).map(route).collect()));
    let tables: HostTable<_> = (0..routes).step_by(per_host).map(table).collect();
    let request = |number| {
        (host(number), format!("/api/s{number}/books?page=2"), vec![("x-tenant".to_owned(), format!("t{number}"))])
    };
    let mut numbers: Vec<_> = (0..used).map(|step| step * (routes - 1) / (used - 1)).collect();
    fastrand::Rng::with_seed(1).shuffle(&mut numbers);
    let requests: Vec<_> = numbers.into_iter().map(request).collect();
    let source = Source { namespace: "shop", labels: &BTreeMap::new() };
    let round = |_| {
        let began = Instant::now();
        for (authority, target, headers) in requests.iter().cycle().take(REQUESTS) {
            let head = RequestHead { scheme: "http", method: "GET", authority, target, port: 80, headers, source };
            black_box(tables.get(authority).unwrap().find(black_box(&head)).unwrap());
        }
        began.elapsed()
    };
    (0..ROUNDS).map(round).min().unwrap().as_secs_f64() * 1e9 / REQUESTS as f64
}

fn main() {
    println!("{:8}{:>6}{:>12}{:>16}{:>8}{:>14}", "match", "hosts", "10 routes", "10,000 routes", "ratio", "all in use");
    for kind in ["prefix", "exact", "regex", "header"] {
        for hosts in [1000, 1] {
            let (few, many, all) =
                (cost(kind, 1, 10, 10), cost(kind, hosts, 10_000, 10), cost(kind, hosts, 10_000, 10_000));
            println!("{kind:8}{hosts:>6}{few:>9.0} ns{many:>13.0} ns{:>8.2}{all:>11.0} ns", many / few);
        }
    }
}
