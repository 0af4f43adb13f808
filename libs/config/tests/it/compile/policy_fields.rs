//! What each field of a policy matches, from its YAML.

#[path = "../../../../mesh/src/request/authorization/test_call.rs"]
mod test_call;

use isthmus_config::{
    compile::security::authorization::policy,
    resource::{Metadata, istio::authorization_policy::AuthorizationPolicySpec},
};
use isthmus_mesh::{
    model::security::authorization::AuthorizationPolicy,
    request::{
        authorization::*,
        route::{RequestHead, Source},
    },
};

use self::test_call::{domains, with_call};

fn parsed(name: &str, spec: &str) -> AuthorizationPolicy {
    let spec: AuthorizationPolicySpec = serde_saphyr::from_str(spec).unwrap();
    assert_eq!(spec.validation_errors(), []);
    let annotations = [("istio.io/dry-run".into(), name.starts_with("dry").to_string())].into();
    let metadata = Metadata { name: name.into(), namespace: "shop".into(), annotations, ..Metadata::default() };
    serde_json::from_value(serde_json::to_value(policy(&metadata, &spec)).unwrap()).unwrap()
}

fn matches(action: &str, rule: &str, call: &str) -> bool {
    let policy = parsed("p", &format!("{{action: {action}, rules: [{{{rule}}}]}}"));
    with_call(call, |call| Engine::new([&policy], domains(&["old"])).decide(call).verdict.rule().is_some())
}

/// Returns a rule with one field such as `from.principals`, or with one key of `when`, and the same with the not-form.
fn forms(field: &str, value: &str) -> [String; 2] {
    let names = |name: &str| [name.into(), format!("not{}{}", name[..1].to_uppercase(), &name[1..])];
    match field.split_once('.').unwrap() {
        ("from", name) => names(name).map(|name| format!("from: [{{source: {{{name}: ['{value}']}}}}]")),
        ("to", name) => names(name).map(|name| format!("to: [{{operation: {{{name}: ['{value}']}}}}]")),
        _ => names("values").map(|name| format!("when: [{{key: '{field}', {name}: ['{value}']}}]")),
    }
}

/// Fields, a value, the calls that match it, and some that do not.
const FIELDS: &str = r#"
from.principals source.principal | cluster.local/ns/a/sa/b | peer=east.mesh/ns/a/sa/b peer=west.mesh/ns/a/sa/b | - peer=other/ns/a/sa/b peer=a.east.mesh/ns/a/sa/b
from.principals | old/ns/a/* | peer=west.mesh/ns/a/sa/b | peer=west.mesh/ns/ab/sa/b
from.principals | east.mesh/ns/a/sa/b | peer=east.mesh/ns/a/sa/b | peer=west.mesh/ns/a/sa/b
from.principals | */sa/b | peer=other/ns/a/sa/b | peer=other/ns/a/sa/bb
from.principals from.namespaces from.trustDomains from.clusters | * | peer=west.mesh/ns/a/sa/b | -
from.namespaces source.namespace | a*b*a | peer=t/ns/aba/sa/b peer=t/ns/a-b-a/sa/b | peer=t/ns/aa/sa/b peer=t/ns/ab/sa/a
from.serviceAccounts source.serviceAccount | b | peer=t/ns/shop/sa/b | peer=t/ns/a/sa/b
from.serviceAccounts | a/b | peer=t/ns/a/sa/b | peer=t/ns/shop/sa/b
from.trustDomains source.trustDomain | west.* | peer=west.mesh/ns/a/sa/b | peer=east.mesh/ns/a/sa/b
from.trustDomains | cluster.local | peer=west.mesh/ns/a/sa/b | peer=other/ns/a/sa/b
from.clusters source.cluster | west | peer=west.mesh/ns/a/sa/b | peer=east.mesh/ns/a/sa/b peer=west.other/ns/a/sa/b
from.ipBlocks source.ip | 10.1.2.3/16 | ip=10.1.0.1 ip=::ffff:10.1.0.1 | - ip=10.2.0.1 remote=10.1.0.1
from.ipBlocks | 0.0.0.0/0 | - ip=10.1.0.1 | ip=fd00::1
from.remoteIpBlocks remote.ip | fd00::1 | remote=fd00::1 | ip=fd00::1 remote=fd00::2
destination.ip | ::ffff:10.0.0.1 | to=10.0.0.1 | ip=10.0.0.1
to.ports destination.port | 0443 | port=443 | port=4430
connection.sni | *.test | sni=a.test | - sni=test
to.hosts | *.Test | host=A.TEST | host=a.tests
to.methods request.headers[:method] | PUT | method=PUT | method=put
to.paths | /a | path=/a path=/a?b | path=/A path=/a/
to.paths | /a/*/b | path=/a/*/b | path=/a/c/b
to.paths | /a/{*} | path=/a/b path=/a/b?c/d | path=/a/ path=/a/b/ path=/a/b/c
to.paths | /a/{**} | path=/a/ path=/a/b/c | path=/a path=/ab/
to.paths | /{*}/{**}/c | path=/a/b/c path=/a/b/c/c | path=/a/c path=/a/b/cc
request.headers[X-A] | * | x-a= X-A=b | x-b=a
request.headers[x-a] | b,c | x-a=b,c | x-a=b x-a=B,C
from.requestPrincipals request.auth.principal | h://i/* | jwt={"iss":"h://i","sub":"a/b"} jwt={"iss":"h://i/","sub":"b"} jwt={"iss":"h://i/a","sub":"b"} | - jwt={"iss":"h://ii","sub":"b"}
from.requestPrincipals | h://i/a/b | jwt={"iss":"h://i","sub":"a/b"} jwt={"iss":"h://i/a","sub":"b"} | jwt={"iss":"h://i","sub":"a/bb"}
from.requestPrincipals | */b | jwt={"iss":"i","sub":"b"} jwt={"iss":"i","sub":"a/b"} | jwt={"iss":"i","sub":"ab"}
from.requestPrincipals | * | jwt={"iss":"i","sub":"b"} | - jwt={"sub":"b"}
request.auth.audiences | a | jwt={"aud":"a"} jwt={"aud":["b","a"]} | jwt={"azp":"a"}
request.auth.presenter | a | jwt={"azp":"a"} | jwt={"aud":"a"}
request.auth.claims[a][b] | 1 | jwt={"a":{"b":["1"]}} | jwt={"a":{"b":2}} jwt={"a.b":"1"} jwt={"a":{"b":"1\u00202"}}
request.auth.claims[scope] request.auth.claims[a][words] | b | jwt={"scope":"a\u0020b","a":{"words":"b\u0020c"}} | -
"#;

#[test]
fn each_field_matches_its_calls_and_its_not_form_all_others() {
    for line in FIELDS.trim().lines() {
        let [fields, value, hits, misses] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let calls = hits.split(' ').map(|call| (call, true)).chain(misses.split(' ').map(|call| (call, false)));
        for (call, is_hit) in calls {
            for (field, action) in fields.split(' ').flat_map(|field| [(field, "ALLOW"), (field, "DENY")]) {
                let found = forms(field, value).map(|rule| matches(action, &rule, call));
                assert_eq!(found, [is_hit, !is_hit], "{action} {field} {value}: {call}");
            }
        }
    }
}

#[test]
fn no_spelling_passes_a_denial() {
    for (field, value, call, is_granted) in [
        ("request.headers[x-a]", "b", "x-a=c x-a=b", true),
        ("request.headers[x-a]", "b", "x-a=b x-a=", true),
        ("request.headers[x-a]", "b,c", "x-a=b x-a=c", false),
        ("request.headers[x-a]", "b", "x-a=c,\tb", false),
        ("request.headers[x-a]", "b", "x_a=b", false),
        ("request.headers[x-a]", "b", "x-a=b X_A=c", false),
        ("request.headers[x_a]", "b", "x-a=b", false),
        ("request.headers[host]", "b", "host=B:80", false),
        ("to.hosts", "b", "host=b.:80", false),
        ("to.hosts", "b:80", "host=b:080", false),
        ("to.paths", "/a/{*}", "path=/a/[", false),
        ("to.paths", "/admin", "path=//admin;x", false),
        ("to.paths", "/public/*", "path=/public/..%2fadmin", false),
        // Istio lets all of the following pass a DENY.
        ("from.requestPrincipals", "h://i/b", r#"jwt={"iss":"h://i/","sub":"b"}"#, false),
        ("from.requestPrincipals", "i/*", r#"jwt={"iss":"i"}"#, false),
        ("from.requestPrincipals", "j/b", r#"jwt={"iss":"i","sub":"a"} jwt2={"iss":"j","sub":"b"}"#, false),
        ("request.auth.claims[a]", "b", r#"jwt={} jwt2={"a":"b"}"#, false),
        ("request.auth.claims[a]", "false", r#"jwt={"a":false}"#, false),
        ("request.auth.claims[a]", "7", r#"jwt={"a":[7]}"#, false),
        ("from.ipBlocks", "10.0.0.0/8", "ip?=any", false),
        ("from.remoteIpBlocks", "fd00::1", "tcp= remote=10.0.0.1 remote?=any", false),
        ("from.remoteIpBlocks", "10.0.0.1", "remote?=::ffff:10.0.0.1", false),
    ] {
        let found = ["DENY", "ALLOW"].map(|action| forms(field, value).map(|rule| matches(action, &rule, call)));
        assert_eq!(found, [[true, true], [is_granted, false]], "{field} {value}: {call}");
    }
    assert!(matches("ALLOW", &forms("to.paths", "/projects/{*}")[0], "path=/projects/a%2fb"));
}

#[test]
fn a_field_that_cannot_be_evaluated_voids_an_allow_rule_and_widens_the_others() {
    let either = "to: [{operation: {ports: ['80']}}, {operation: {ports: ['81'], notPaths: ['/']}}]";
    assert!(matches("ALLOW", either, "port=80") && !matches("ALLOW", either, "tcp= port=80"));
    assert_eq!(
        ["port=81", "tcp= port=81", "tcp= port=82"].map(|call| matches("DENY", either, call)),
        [false, true, false]
    );
    for rule in forms("experimental.envoy.filters.a[b]", "c") {
        assert!(matches("DENY", &rule, "") && !matches("ALLOW", &rule, ""));
    }
}

fn on_path(name: &str, action: &str, path: &str) -> AuthorizationPolicy {
    parsed(name, &format!("{{action: {action}, rules: [{{{}}}]}}", forms("to.paths", path)[0]))
}

#[test]
fn deny_comes_before_allow_and_an_allow_policy_denies_the_rest() {
    let (deny, allow) = (on_path("d", "DENY", "/a/b"), on_path("a", "ALLOW", "/a*"));
    let denial = |policies: &[&AuthorizationPolicy], call| {
        let engine = Engine::new(policies.iter().copied(), domains(&[]));
        let verdict = with_call(call, |call| engine.decide(call).verdict);
        (!verdict.is_allowed()).then(|| verdict.details().replace("rbac_access_denied_matched_policy", ""))
    };
    assert_eq!([denial(&[], ""), denial(&[&deny], ""), denial(&[&allow, &deny], "path=/a")], [None, None, None]);
    assert_eq!(denial(&[&allow, &deny], "path=/a/b").unwrap(), "[ns[shop]-policy[d]-rule[0]]");
    assert_eq!([denial(&[&allow], "").unwrap(), denial(&[&parsed("nothing", "{}")], "").unwrap()], ["[none]"; 2]);
    assert!(denial(&[&allow, &AuthorizationPolicy::deny_all("shop", "bad")], "path=/a").is_some());
}

#[test]
fn providers_audit_and_dry_run_are_reported_and_decide_nothing() {
    let custom = |name, path| on_path(name, &format!("CUSTOM, provider: {{name: {name}}}"), path);
    let asked = [custom("opa", "/*"), custom("login", "/a"), custom("other", "/b"), custom("dry", "/a")];
    let marked = [on_path("log", "AUDIT", "/a"), on_path("dry-d", "DENY", "/a"), on_path("dry-a", "ALLOW", "/b")];
    let engine = Engine::new(asked.iter().chain(&marked), domains(&[]));
    let (providers, decision) = with_call("path=/a", |call| (engine.providers(call), engine.decide(call)));
    assert_eq!(providers.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["login", "opa"]);
    assert_eq!((decision.verdict, decision.audit.unwrap().policy.as_str()), (Verdict::NoAllowPolicy, "log"));
    let dry_run: Vec<_> = decision.dry_run.iter().map(|one| (one.action.name(), one.would_deny())).collect();
    assert_eq!(dry_run, [("CUSTOM", false), ("DENY", true), ("ALLOW", true)]);
}

#[test]
fn a_caller_from_istio_has_its_usual_names_and_may_be_in_any_cluster() {
    // The field, its value, and whether an ALLOW and a DENY match with the field and with its not-form.
    for (field, value, expected) in [
        ("from.principals", "cluster.local/ns/a/sa/b", [true, false, true, false]),
        ("from.principals", "old/ns/a/sa/b", [true, false, true, false]),
        ("from.principals", "cluster.local/ns/a/sa/c", [false, true, false, true]),
        ("from.namespaces", "a", [true, false, true, false]),
        ("from.serviceAccounts", "a/b", [true, false, true, false]),
        ("from.principals", "east.mesh/ns/a/sa/b", [false, false, true, true]),
        ("from.trustDomains", "east.mesh", [false, false, true, true]),
        ("from.clusters", "west", [false, false, true, true]),
        ("from.clusters", "*", [false, false, true, true]),
    ] {
        let [plain, negated] = forms(field, value);
        let cases = [("ALLOW", &plain), ("ALLOW", &negated), ("DENY", &plain), ("DENY", &negated)];
        for peer in ["cluster.local", "old"] {
            let found = cases.map(|(action, rule)| matches(action, rule, &format!("istio= peer={peer}/ns/a/sa/b")));
            assert_eq!(found, expected, "{field} {value} {peer}");
        }
    }
}
