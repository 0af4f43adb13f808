//! Compares the engine with an evaluator that reads the texts of the rules one after the other.

#[path = "test_call.rs"]
mod test_call;

use fastrand::Rng;
use proptest::prelude::*;

use self::test_call::{domains, with_call};
use super::{
    index::Index,
    rule::{self, Effect},
    *,
};
use crate::{
    model::security::{
        Security, Target, Targeted,
        authorization::{Attribute, Condition, Rule},
    },
    request::route::{RequestHead, Source},
};

/// Keys with the values that rules choose from.
const VALUES: [(&str, &str); 13] = [
    ("source.principal", "* cluster.local/ns/a/sa/b west.mesh/* */sa/c cluster.local/ns/ab/*"),
    ("source.namespace", "a ab a* *b a*b *b*"),
    ("source.serviceAccount", "a/b ab/c"),
    ("source.trustDomain", "cluster.local *.mesh other"),
    ("source.cluster", "east w*"),
    ("source.ip", "10.0.0.0/8 10.1.0.0/16 10.1.0.1/32 fd00::/64"),
    ("destination.port", "80 81"),
    ("request.host", "a A.b *.b a*"),
    ("request.method", "GET P*"),
    ("request.path", "/a /a* */b /{*} /a/{*} /{*}/b /a/{**} /{**}/b /{*}/{**}/ /a/{*}/b"),
    ("request.headers[x-a]", "a ab a* *b é*"),
    ("request.auth.claims[g]", "a b* *"),
    ("request.auth.principal", "i/s */s i/* *"),
];

/// The choices for each word of a call.
const WORDS: [&str; 9] = [
    "- peer=east.mesh/ns/a/sa/b peer=west.mesh/ns/ab/sa/c peer=other/ns/a/sa/b peer=west.mesh/ns/bc/sa/b",
    "- ip=10.1.0.1 ip=10.1.0.2 ip=10.2.0.1 ip=fd00::1",
    "port=80 port=81",
    "host=a host=a.B host=c",
    "method=GET method=PUT",
    "path=/ path=/a path=/a/ path=/a/b path=/a/a/b path=/b/b/ path=/ab",
    "- x-a=a X-a=ab x-a=éb",
    r#"- jwt={"iss":"i","sub":"s","g":["a","bb"]} jwt={"iss":"j","sub":"s","g":"c"}"#,
    "- - - - tcp=",
];
const AMBIGUOUS: &str = concat!(
    "x-a=a x-a=c x_a=a x_a=c x-a=c,a host=a.:80 path=/a/[ path=/a;b path=/a/..%2fb ",
    r#"ip?=any ip?=10.1.0.1 jwt2={"iss":"i","sub":"s","g":"a"}"#
);

fn pick(rng: &mut Rng, words: &str) -> String {
    rng.choice(words.split(' ').collect::<Vec<_>>()).unwrap().into()
}

fn any_call(rng: &mut Rng) -> String {
    WORDS.map(|words| pick(rng, words)).join(" ")
}

/// Returns a short list, or rarely one that is beyond the limits of the index.
fn list<T>(rng: &mut Rng, least: usize, item: impl Fn(&mut Rng) -> T) -> Vec<T> {
    let length = if rng.u8(..8) == 0 { 9 } else { rng.usize(least..3) };
    (0..length).map(|_| item(rng)).collect()
}

fn any_rule(rng: &mut Rng) -> Rule {
    let condition = |rng: &mut Rng| {
        let (key, words) = rng.choice(VALUES).unwrap();
        let lengths = rng.choice([[1, 0], [3, 0], [0, 1], [2, 1]]).unwrap();
        let [values, not_values] = lengths.map(|length| (0..length).map(|_| pick(rng, words)).collect());
        Condition { key: key.to_owned().into(), values, not_values }
    };
    let all = |rng: &mut Rng| list(rng, 1, condition);
    Rule { from: list(rng, 0, all), to: list(rng, 0, all), when: all(rng) }
}

fn glob(pattern: &[u8], text: &[u8]) -> bool {
    let (segment, goes_on) =
        (text.iter().take_while(|byte| **byte != b'/').count(), |rest, at| glob(rest, text.split_at(at).1));
    match pattern {
        [] => text.is_empty(),
        [b'{', b'*', b'}', rest @ ..] => segment > 0 && goes_on(rest, segment),
        [b'{', b'*', b'*', b'}', rest @ ..] | [b'*', rest @ ..] => (0..=text.len()).any(|at| goes_on(rest, at)),
        [byte, rest @ ..] => text.first() == Some(byte) && goes_on(rest, 1),
    }
}

fn naive_value(key: &Attribute, value: &str, call: &Call<'_>) -> Option<bool> {
    let is = |text: &str| glob(value.as_bytes(), text.as_bytes());
    let or_alias = |text: &str| is(text) || is(&text.replace("west", "east").replace("east.mesh", "cluster.local"));
    Some(match key {
        Attribute::Principal => or_alias(&call.peer?.to_string().replace("spiffe://", "")),
        Attribute::TrustDomain => or_alias(call.peer?.trust_domain().as_str()),
        Attribute::Namespace => is(call.peer?.namespace()),
        Attribute::ServiceAccount => call.peer?.to_string().ends_with(&format!("/ns/{}", value.replace('/', "/sa/"))),
        Attribute::Cluster => is(call.peer?.trust_domain().as_str().strip_suffix(".mesh")?),
        Attribute::SourceIp => value.parse::<ipnet::IpNet>().unwrap().contains(&call.source_ip?),
        Attribute::Port => is(&call.port.to_string()),
        Attribute::Host => glob(value.to_lowercase().as_bytes(), call.http?.authority.to_lowercase().as_bytes()),
        Attribute::Method => is(call.http?.method),
        Attribute::Path => is(call.http?.target),
        Attribute::Header(name) => is(&call.http?.header(name)?),
        Attribute::Claim(path) => call.claims?.strings(path).any(is),
        _ => is(&call.claims?.principal()?),
    })
}

fn naive_rule(rule: &Rule, action: &Action, call: &Call<'_>) -> bool {
    let is_void = |one: &Condition| call.http.is_none() && one.key.to_string().starts_with("request.");
    let holds = |one: &Condition| {
        let any = |values: &[String]| values.iter().any(|value| naive_value(&one.key, value, call) == Some(true));
        is_void(one) || ((one.values.is_empty() || any(&one.values)) && !any(&one.not_values))
    };
    let any = |list: &[Vec<Condition>]| list.is_empty() || list.iter().any(|all| all.iter().all(holds));
    let mut conditions = rule.from.iter().chain(&rule.to).flatten().chain(&rule.when);
    rule.when.iter().all(holds)
        && any(&rule.from)
        && any(&rule.to)
        && (*action == Action::Deny || !conditions.any(is_void))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn the_engine_names_the_rule_that_a_naive_evaluator_finds(seed: u64, count in 1..40usize) {
        let rng = &mut Rng::with_seed(seed);
        let policies = (0..count).map(|number| AuthorizationPolicy {
            action: if rng.u8(..4) == 0 { Action::Deny } else { Action::Allow },
            rules: vec![any_rule(rng)],
            ..AuthorizationPolicy::deny_all("shop", &format!("{number:02}"))
        });
        let policies: Vec<_> = policies.collect();
        // An engine that is put together from two decides like one that has indexed all policies.
        let split = rng.usize(..=2 * policies.len());
        let mut engine = Engine::new(policies.iter().rev().take(split), domains(&[]));
        engine.include(&Engine::new(policies.iter().rev().skip(split), domains(&[])));
        let whole = Engine::new(&policies, domains(&[]));
        for name in VALUES.iter().filter_map(|(key, _)| key.strip_prefix("request.headers[")?.strip_suffix(']')) {
            assert_eq!(engine.tests_header(name), whole.tests_header(name), "{name}");
        }
        for words in (0..30).map(|_| any_call(rng)) {
            with_call(&words, |call| {
                let first = |action| policies.iter().find(|one| one.action == action && naive_rule(&one.rules[0], &action, call));
                let (deny, allow) = (first(Action::Deny), first(Action::Allow));
                let is_open = policies.iter().all(|one| one.action == Action::Deny);
                let verdict = engine.decide(call).verdict;
                assert_eq!(verdict.rule().map(|rule| &rule.policy), deny.or(allow).map(|one| &one.name), "{words}");
                assert_eq!(verdict.is_allowed(), deny.is_none() && (allow.is_some() || is_open), "{words}");
            });
        }
    }

    #[test]
    fn what_is_decided_without_the_request_holds_for_every_request(seed: u64, count in 1..4usize) {
        let rng = &mut Rng::with_seed(seed);
        let policies = (0..count).map(|number| AuthorizationPolicy {
            action: if rng.bool() { Action::Deny } else { Action::Allow },
            dry_run: rng.u8(..8) == 0,
            rules: list(rng, 0, any_rule),
            ..AuthorizationPolicy::deny_all("shop", &number.to_string())
        });
        let authorization = policies.map(|policy| Targeted { targets: vec![Target::default()], policy }).collect();
        let security = Security { authorization, ..Security::default() };
        let applied = Applied::new([&security], "shop", &BTreeMap::new());
        let engine = Engine::new(applied.authorization(None), domains(&[]));
        let evaluate = |call: &Call<'_>, is_known: &dyn Fn(&Attribute) -> bool| {
            let mut residual = Residual::default();
            residual.add_stage(&applied, call, &domains(&[]), is_known);
            residual
        };
        for words in (0..10).map(|_| format!("{} {}", pick(rng, AMBIGUOUS), any_call(rng))) {
            let of_connection = |word: &&str| ["peer", "ip", "port", "tcp"].iter().any(|name| word.starts_with(name));
            let connection = Vec::from_iter(words.split(' ').filter(of_connection)).join(" ");
            let forecast = with_call(&connection, |call| evaluate(call, &|attribute| !attribute.is_http()));
            with_call(&words, |call| {
                let is_allowed = engine.decide(call).verdict.is_allowed();
                assert!(if is_allowed { forecast.denied_by().is_none() } else { !forecast.is_allowed() }, "{words}");
                let complete = evaluate(call, &|_| true);
                assert_eq!([complete.is_allowed(), complete.denied_by().is_none()], [is_allowed; 2], "{words}");
            });
        }
    }

    #[test]
    fn the_index_misses_no_rule_and_names_few_others(seed: u64, grants: bool) {
        let (rng, effect) = (&mut Rng::with_seed(seed), if grants { Effect::Grants } else { Effect::Restricts });
        let rules: Vec<_> = (0..20).map(|_| any_rule(rng)).collect();
        let parsed = || rules.iter().map(|one| rule::Rule::new(one, effect, true));
        let (index, parsed, domains) = (Index::new(parsed(), effect), parsed().flatten().collect::<Vec<_>>(), domains(&[]));
        for is_plain in [true, false, false].repeat(6) {
            let words = format!("{} {}", pick(rng, if is_plain { "-" } else { AMBIGUOUS }), any_call(rng));
            with_call(&words, |call| {
                let call = Attributes::new(call, &domains, Normalization::Default);
                let candidates: Vec<_> = index.candidates(&call).collect();
                for (position, rule) in parsed.iter().enumerate() {
                    let is_small = rule.from.len() < 9 && rule.from.iter().chain(&rule.to).chain([&rule.when]).all(|all| all.len() < 3);
                    let (is_match, is_named) = (rule.matches(&call, effect), candidates.contains(&position));
                    assert!(is_match == is_named || (is_named && !(is_plain && is_small)), "{words}: {}", rules[position]);
                }
            });
        }
    }
}

#[test]
fn an_alias_for_one_cluster_admits_no_third() {
    let has = |domain, name: &str| domains(&["west.mesh"]).names_of(domain).contains(&name.into());
    assert!(has("east.mesh", "west.mesh") && has("west.mesh", "east.mesh"));
    assert!(!has("north.mesh", "west.mesh") && !has("north.mesh", "east.mesh"));
}
