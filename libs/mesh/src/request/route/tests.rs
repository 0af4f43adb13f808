//! Examples from the published APIs, and the index against trying every route.

use std::collections::BTreeMap;

use proptest::{collection, option, prelude::*, sample::select};
use serde_json::{Value, from_value, json};

use super::*;
use crate::model::{HttpMatch, HttpRoute, Pattern, StreamRoute, StringMatch};

static NO_LABELS: BTreeMap<String, String> = BTreeMap::new();
static NO_HEADERS: Vec<(String, String)> = Vec::new();

fn get(target: &str) -> RequestHead<'_> {
    let source = Source { namespace: "shop", labels: &NO_LABELS };
    RequestHead { scheme: "http", method: "GET", authority: "a:80", target, port: 8080, headers: &NO_HEADERS, source }
}

fn table(rule: Value, actions: Value) -> RouteTable {
    let (matches, actions) = (vec![from_value(rule).unwrap()], from_value(actions).unwrap());
    RouteTable::new(vec![HttpRoute { matches, actions, ..HttpRoute::default() }])
}

#[test]
fn each_condition_tells_requests_apart() {
    let headers = vec![("User".to_owned(), "a".to_owned()), ("user".into(), "b".into())];
    let request = RequestHead { headers: &headers, ..get("/Books/7?v=1&v=2&flag") };
    for (field, met, unmet) in [
        ("uri", json!({"exact": "/Books/7"}), json!({"exact": "/books/7"})),
        ("uri", json!({"prefix": "/Boo"}), json!({"pathPrefix": "/Boo"})),
        ("uri", json!({"regex": "/Books/\\d"}), json!({"regex": "/Books"})),
        ("method", json!({"regex": "GET|HEAD"}), json!({"exact": "POST"})),
        ("scheme", json!({"exact": "http"}), json!({"exact": "https"})),
        ("authority", json!({"exact": "a:80"}), json!({"exact": "a"})),
        ("headers", json!({"user": {"exact": "a,b"}}), json!({"other": {"regex": ".*"}})),
        ("without_headers", json!({"user": {"exact": "c"}, "other": "present"}), json!({"user": "present"})),
        ("query_params", json!({"v": {"exact": "1"}, "flag": {"exact": ""}}), json!({"v": {"exact": "2"}})),
        ("port", json!(8080), json!(80)),
        ("source", json!({"namespace": "shop"}), json!({"labels": {"app": "web"}})),
    ] {
        assert!(table(json!({field: met}), Value::Null).find(&request).is_some(), "{met}");
        let other = table(json!({field: unmet}), Value::Null);
        assert!(other.find(&request).is_none(), "{unmet}");
        assert_eq!(other.applies_to(8080, request.source), !["port", "source"].contains(&field));
    }
}

#[test]
fn a_rewrite_replaces_what_matched_and_keeps_the_query() {
    let regex = |pattern, substitution| json!({"regex": {"pattern": pattern, "substitution": substitution}});
    for (uri, rewrite, target, expected) in [
        (json!({"prefix": "/a"}), json!({"matched": "/x"}), "/ab?c", "/xb?c"),
        (json!({"prefix": "/a"}), json!({"matched": "/"}), "/a/b", "//b"),
        (json!({"prefix": "/a"}), json!({"matched": " "}), "/a/b", "/b"),
        (json!({"pathPrefix": "/a"}), json!({"matched": "/"}), "/a/b", "/b"),
        (json!({"pathPrefix": "/a"}), json!({"matched": "/"}), "/a", "/"),
        (json!({"pathPrefix": "/a"}), json!({"matched": "/x/"}), "/a/", "/x/"),
        (json!({"regex": "/a.*"}), json!({"matched": "/x y"}), "/a/b", "/x%20y"),
        (Value::Null, json!({"matched": "/v1/"}), "/b", "/v1/b"),
        (Value::Null, json!({"whole": "/x?y"}), "/a?c", "/x?y&c"),
        (Value::Null, regex("^/s/([^/]+)(/.*)$", "\\2/$1/\\1x"), "/s/a/v1?c", "/v1/$1/ax?c"),
        (Value::Null, regex("a", "b"), "/a/a?a", "/b/b?a"),
    ] {
        let (table, request) = (table(json!({"uri": uri}), json!({"rewrite_path": rewrite})), get(target));
        assert_eq!(table.find(&request).unwrap().rewritten_target(&request).unwrap(), expected);
    }
}

#[test]
fn a_redirect_takes_the_rest_from_the_request() {
    for (mut redirect, expected) in [
        (json!({"port": "authority", "scheme": "https"}), "https://a/p?q"),
        (json!({"port": "authority", "authority": "b:81", "path": {"whole": "/x"}}), "http://b:81/x?q"),
        (json!({"port": "listener", "path": {"whole": "/x?y"}}), "http://a:8080/x?y"),
        (json!({"port": "scheme", "authority": "[::1]:81"}), "http://[::1]/p?q"),
        (json!({"port": {"number": 443}}), "http://a:443/p?q"),
    ] {
        redirect["status"] = 301.into();
        let (table, request) = (table(json!({}), json!({"redirect": redirect})), get("/p?q"));
        assert_eq!(table.find(&request).unwrap().location(&request).unwrap(), expected);
    }
}

#[test]
fn the_most_specific_name_wins() {
    let hosts: HostTable<_> = ["*", "*.c", "*.b.c", "a.b.c"].into_iter().map(|name| (name.to_owned(), name)).collect();
    assert_eq!(hosts.matching("A.b.c.").copied().collect::<Vec<_>>(), ["a.b.c", "*.b.c", "*.c", "*"]);
    assert_eq!(["x.y.b.c", "b.c", "c", ""].map(|host| *hosts.get(host).unwrap()), ["*.b.c", "*.c", "*", "*"]);
    let rules =
        [json!({"sni_hosts": ["*.c"]}), json!({"sni_hosts": ["b.c"]}), json!({"destination_subnets": ["10.0.0.0/8"]})];
    let routes = rules.map(|rule| StreamRoute { matches: vec![from_value(rule).unwrap()], ..StreamRoute::default() });
    let find = |server_name, first: u8| {
        let connection =
            Connection { port: 1, address: Some([first, 0, 0, 1].into()), server_name, source: get("").source };
        find_stream(&routes, &connection)
    };
    assert_eq!([Some("a.c"), Some("b.c"), None].map(|name| find(name, 10).unwrap()), routes.each_ref());
    assert_eq!(find(Some("c"), 11), None);
}

#[test]
fn a_repetition_of_a_repetition_makes_its_letter_optional() {
    for expression in ["/a+*b", "/a+{0}b", "/a+??b"] {
        let uri = Some(StringMatch::Regex(Pattern::new(expression).unwrap()));
        let route = HttpRoute { matches: vec![HttpMatch { uri, ..HttpMatch::default() }], ..HttpRoute::default() };
        assert!(RouteTable::new(vec![route]).find(&get("/b")).is_some(), "{expression}");
    }
}

fn uri() -> impl Strategy<Value = StringMatch> {
    let parts = vec!["/", "a", "b", "A", ".*", "?", "*", "|", "(a|b)", "[(]", "\\(", "\\/", "{0}", "(?i)", "+", "^"];
    let regex = collection::vec(select(parts), 0..5).prop_map(|parts| Pattern::new(&format!("/{}", parts.concat())));
    prop_oneof![
        "/[abA/]{0,2}".prop_map(StringMatch::Exact),
        "/[abA/]{0,2}".prop_map(StringMatch::Prefix),
        "(/[abA]){0,2}".prop_map(StringMatch::PathPrefix),
        regex.prop_map(|pattern| pattern.map_or(StringMatch::Present, StringMatch::Regex)),
    ]
}

fn route() -> impl Strategy<Value = HttpRoute> {
    let values = || collection::btree_map("[xy]", "[aAb]".prop_map(StringMatch::Exact), 0..2);
    let rule = (option::weighted(0.7, uri()), any::<bool>(), values(), values());
    let rule = rule.prop_map(|(uri, ignore_uri_case, headers, query_params)| HttpMatch {
        uri,
        ignore_uri_case,
        headers,
        query_params,
        ..HttpMatch::default()
    });
    collection::vec(rule, 1..3).prop_map(|matches| HttpRoute { matches, ..HttpRoute::default() })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn the_index_finds_what_trying_every_route_finds(
        routes in collection::vec(route(), 0..16),
        requests in collection::vec(("/?[abA/]{0,4}(\\?[xy]=[aAb])?", collection::vec(("[xy]", "[aAb]"), 0..3)), 24),
    ) {
        let table = RouteTable::new(routes.clone());
        for (target, headers) in &requests {
            let request = RequestHead { headers, ..get(target) };
            let rules = routes.iter().map(|route| route.matches.iter().position(|rule| request.meets(rule)));
            let expected = rules.enumerate().find(|(_, rule)| rule.is_some());
            prop_assert_eq!(table.find(&request).map(|found| (found.index, found.rule)), expected);
        }
    }

    #[test]
    fn every_rewritten_target_is_a_path(new in "(?s).{0,8}", target in "/[^?#]{0,8}") {
        let (table, request) = (table(json!({}), json!({"rewrite_path": {"matched": new}})), get(&target));
        let path = table.find(&request).unwrap().rewritten_target(&request).unwrap();
        prop_assert!(path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic()));
    }

    #[test]
    fn destinations_get_their_weights(weights in collection::vec(0..20u32, 1..5), random: u32) {
        let to = |weight: &u32| WeightedDestination { weight: *weight, ..WeightedDestination::new("a/b".parse().unwrap()) };
        let (destinations, total): (Vec<_>, u64) = (weights.iter().map(to).collect(), weights.iter().sum::<u32>().into());
        for to in &destinations {
            let picks = (1..=total).map(|step| pick_destination(&destinations, u64::MAX / total * step).unwrap());
            prop_assert_eq!(picks.filter(|picked| std::ptr::eq(*picked, to)).count(), to.weight as usize);
        }
        prop_assert!(is_sampled(100.0, random) && !is_sampled(0.0, random));
    }
}

#[test]
fn a_table_of_hosts_grows_and_shrinks_without_changing_its_clones() {
    let mut hosts = HostTable::default();
    hosts.set("*", Some(0));
    hosts.set("*.Test", Some(1));
    for number in 2..1000 {
        hosts.set(&format!("{number}.test"), Some(number));
    }
    let before = hosts.clone();
    hosts.set("7.test", None);
    assert!((2..1000).all(|number| before.get(&format!("{number}.test")) == Some(&number)));
    assert_eq!(Vec::from_iter(hosts.matching("7.test")), [&1, &0]);
}
