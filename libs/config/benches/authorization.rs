//! What it costs to decide on a request: `cargo bench -p isthmus-config --bench authorization`.
//!
//! Each policy has 10 rules. Every second one is DENY, and no rule matches, so both sets are searched to their end. The
//! 256 requests differ, and meet as many conditions as they can. The run fails if a hundred times the policies make
//! the decisions more than five times as dear.

#![allow(clippy::unwrap_used, reason = "a benchmark stops at the first error")]

use std::{collections::BTreeMap, hint::black_box, time::Instant};

use isthmus_config::{compile::security::authorization::policy, resource::Metadata};
use isthmus_mesh::{
    model::security::{Applied, Security, Target, Targeted},
    name::SpiffeId,
    request::{
        authorization::{Call, Claims, Engine, TrustDomains, Verdict},
        route::{RequestHead, Source},
    },
};
use serde_json::{Value, json};

const MAX_GROWTH: f64 = 5.0;
const REQUESTS: usize = 256;
const ROUNDS: usize = 51;

/// Returns the rule with a number.
type Shape = fn(usize) -> Value;

const SHAPES: [(&str, Shape); 10] = [
    ("principal, path", |n| {
        rule(json!({"principals": [principal(n)]}), json!({"paths": [format!("/api/s{}/*", n + 1)]}))
    }),
    ("one caller", |n| rule(json!({"namespaces": ["shop"]}), json!({"methods": ["GET"], "paths": [format!("/p{n}")]}))),
    ("suffixes", |n| rule(json!({"principals": [format!("*/sa/a{n}")]}), json!({"hosts": [format!("*.h{n}.test")]}))),
    ("templates", |n| rule(json!({"clusters": ["west"]}), json!({"paths": [format!("/api/{{*}}/{{**}}/t{n}")]}))),
    ("addresses", |n| {
        rule(json!({"ipBlocks": [format!("10.{}.0.0/{}", n % 250, 8 + n % 25)]}), json!({"ports": ["1"]}))
    }),
    ("header names", |n| json!({"when": [{"key": format!("request.headers[x-h{n}]"), "values": ["other*"]}]})),
    ("claims", |n| json!({"when": [{"key": "request.auth.claims[realm][roles]", "values": [format!("r{n}")]}]})),
    ("only not-forms", |n| rule(json!({"notPrincipals": [principal(n)]}), json!({"notPaths": ["/api/*"]}))),
    ("common values", |n| {
        let pick = |turn, met, unmet| [if n % 3 == turn { unmet } else { met }];
        let operation = json!({"methods": pick(0, "GET", "PUT"), "ports": pick(1, "8080", "80"), "paths": ["*"]});
        rule(json!({"namespaces": pick(2, "shop", "bank"), "requestPrincipals": ["*"]}), operation)
    }),
    ("alternatives", |n| {
        json!({
            "from": [{"source": {"serviceAccounts": [format!("a{n}")]}}, {"source": {"trustDomains": ["west.*"]}}],
            "to": [{"operation": {"methods": ["POST"]}}, {"operation": {"paths": [format!("*.e{n}")]}}],
        })
    }),
];

fn mixed(number: usize) -> Value {
    SHAPES.get(number % SHAPES.len()).unwrap().1(number)
}

fn rule(source: Value, operation: Value) -> Value {
    json!({"from": [{"source": source}], "to": [{"operation": operation}]})
}

fn principal(number: usize) -> String {
    format!("cluster.local/ns/shop/sa/a{number}")
}

/// Returns the engine of a workload that `selecting` of `all` policies select, and the milliseconds to build it.
fn engine(shape: Shape, selecting: usize, all: usize) -> (Engine, f64) {
    let labels = |app: &str| BTreeMap::from([("app".to_owned(), app.to_owned())]);
    let targeted = |number: usize| {
        let rules: Vec<_> = (number * 10..number * 10 + 10).map(shape).collect();
        let spec = json!({"action": if number.is_multiple_of(2) { "DENY" } else { "ALLOW" }, "rules": rules});
        let metadata = Metadata { name: format!("p{number}"), namespace: "shop".into(), ..Metadata::default() };
        let target = Target { labels: labels(if number < selecting { "books" } else { "other" }), ..Target::default() };
        Targeted { targets: vec![target], policy: policy(&metadata, &serde_json::from_value(spec).unwrap()) }
    };
    let security = Security { authorization: (0..all).map(targeted).collect(), ..Security::default() };
    let domains =
        TrustDomains { mesh: "mesh.test".parse().unwrap(), cluster: "east".parse().unwrap(), aliases: vec![] };
    let began = Instant::now();
    let engine = Engine::new(Applied::new([&security], "shop", &labels("books")).authorization(None), domains);
    (engine, began.elapsed().as_secs_f64() * 1e3)
}

/// Returns the microseconds for one decision: the mean of each request's median, which other processes do not move.
fn cost(engine: &Engine) -> f64 {
    let request = |number: usize| {
        let peer: SpiffeId = format!("spiffe://west.mesh.test/ns/shop/sa/a{number}").parse().unwrap();
        let headers: Vec<_> = (number..number + 10).map(|name| (format!("x-h{name}"), "value".to_owned())).collect();
        (peer, Some([10, number as u8, 0, 7].into()), format!("/api/s{number}/books/42?page=2"), headers)
    };
    let requests: Vec<_> = (0..REQUESTS).map(|step| request(step * 39)).collect();
    let payload = json!({"iss": "https://login.test", "sub": "ann", "realm": {"roles": ["a", "b", "c"]}});
    let claims = Claims::new(serde_json::from_value(payload).unwrap(), &[]);
    let (source, authority, port) = (Source { namespace: "shop", labels: &BTreeMap::new() }, "books.shop:8080", 8080);
    let mut times = vec![vec![]; REQUESTS];
    for _ in 0..ROUNDS {
        for ((peer, source_ip, target, headers), times) in requests.iter().zip(&mut times) {
            let began = Instant::now();
            let head = RequestHead { scheme: "http", method: "GET", authority, target, port, headers, source };
            let connection = Call { peer: Some(peer), source_ip: *source_ip, port, ..Call::default() };
            let call = black_box(Call { http: Some(&head), claims: Some(&claims), ..connection });
            assert!(engine.providers(&call).is_empty());
            assert_eq!(engine.decide(&call).verdict, Verdict::NotAllowed);
            times.push(began.elapsed());
        }
    }
    let medians = times.iter_mut().map(|times| times.select_nth_unstable(ROUNDS / 2).1.as_secs_f64());
    medians.sum::<f64>() * 1e6 / REQUESTS as f64
}

fn main() {
    println!(
        "{:18}{:>12}{:>14}{:>12}{:>12}{:>14}",
        "rules", "10 policies", "10 of 10,000", "100", "1,000", "build 1,000"
    );
    let (mut with_few, mut with_many) = (0.0, 0.0);
    for (name, shape) in SHAPES.into_iter().chain([("all mixed", mixed as Shape)]) {
        let [few, selected, more] =
            [(10, 10), (10, 10_000), (100, 100)].map(|(selecting, all)| cost(&engine(shape, selecting, all).0));
        let (large, build) = engine(shape, 1000, 1000);
        let many = cost(&large);
        println!("{name:18}{few:>9.2} µs{selected:>11.2} µs{more:>9.2} µs{many:>9.2} µs{build:>11.0} ms");
        with_few += few;
        with_many += many;
    }
    let growth = with_many / with_few;
    println!("1,000 policies take {growth:.1} times as long as 10");
    assert!(growth <= MAX_GROWTH, "the bound is {MAX_GROWTH}");
}
