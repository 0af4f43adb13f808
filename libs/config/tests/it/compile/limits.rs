//! What one file or one namespace may cost, and what happens beyond that.

use std::sync::Arc;

use isthmus_config::{
    analysis::{InputFile, analyze},
    compile::{Compilation, Compiled, finding::Kind},
    resource::{
        Body, Object, ParsedFile, cost::Cost, istio::security::SecuritySpec, parse_changed_documents, parse_documents,
        policy_documents, recover_policies,
    },
};
use isthmus_mesh::model::{Resource, Service};

use super::support::{Cluster, DETAILS, finding_fields, service};

fn object(version: &str, kind: &str, name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    format!(
        "apiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}, namespace: {namespace}}}\nspec: {spec}\n---\n"
    )
}

fn policy(name: &str, paths: &str) -> String {
    let spec = format!("{{action: DENY, rules: [{{to: [{{operation: {{ports: ['80'], paths: [{paths}]}}}}]}}]}}");
    object("security.istio.io/v1", "AuthorizationPolicy", name, &spec)
}

fn routes(name: &str, hosts: &str, rules: &str) -> String {
    object("networking.istio.io/v1", "VirtualService", name, &format!("{{hosts: [{hosts}], http: [{rules}]}}"))
}

/// Returns a policy of 5 kB whose aliases give it a size of 0.8 MB.
fn policy_with_aliases(name: &str) -> String {
    policy(name, &format!("&a /{}{}", "x".repeat(4000), ",*a".repeat(200)))
}

fn first_error(text: &str) -> String {
    parse_documents("f", text).into_iter().find_map(Result::err).unwrap().remove(0).reason
}

/// Gives the first object of a file a size, in place of megabytes of text.
fn inflate(cluster: &mut Cluster, file: &str, bytes: usize) {
    let mut objects: Vec<_> = cluster.files[file].iter().map(|object| Object::clone(object)).collect();
    objects[0].source.cost = Cost { bytes, pattern_bytes: 0 };
    cluster.files.insert(file.into(), Arc::new(objects.into_iter().map(Arc::new).collect()));
}

#[test]
fn aliases_count_for_the_whole_file_and_the_policies_beyond_its_limit_deny() {
    let policies: String = (0..45).map(|number| policy_with_aliases(&format!("n{number}/p"))).collect();
    // With the comment, the file is long enough for any size.
    let text = format!("{policies}# {}\n", "x".repeat(600_000));
    let errors = parse_changed_documents("f", &text, ("", &ParsedFile::default())).unwrap_err();
    assert!(errors.len() == 1 && errors[0].reason.contains("exceed a size of 32 MiB"), "{errors:?}");
    let file = InputFile { name: "f".into(), text: Ok(text.clone()), is_found: false };
    assert!(
        analyze(&[file], "default")
            .unwrap()
            .messages
            .iter()
            .any(|message| message.reason.starts_with(&errors[0].reason))
    );
    let is_denial = |policy: &Object| matches!(policy.body, Body::Security(SecuritySpec::Invalid(..)));
    let denials: Vec<_> = recover_policies(&text).iter().map(is_denial).collect();
    assert_eq!((denials.len(), denials[0], denials[44]), (45, false, true));
}

#[test]
fn a_short_file_may_use_aliases_but_cannot_grow_like_a_long_one() {
    let modest = policy("a/p", &format!("&a /{}{}", "x".repeat(500), ",*a".repeat(200)));
    assert!(parse_documents("f", &modest)[0].is_ok());
    let text = policy_with_aliases("a/p");
    assert!(first_error(&text).contains("exceed 64 times its length"));
    assert!(matches!(recover_policies(&text)[0].body, Body::Security(SecuritySpec::Invalid(..))));
}

#[test]
fn documents_that_did_not_change_count_for_the_file_too() {
    let old = policy("a/p", "/a");
    let mut object = parse_documents("f", &old).remove(0).unwrap();
    object.source.cost = Cost::FILE_LIMIT;
    let previous: ParsedFile = [Arc::new(object)].into_iter().collect();
    for new in [old.clone() + &policy("b/p", "/b"), policy("b/p", "/b") + &old] {
        assert_eq!(parse_changed_documents("f", &new, (&old, &previous)).unwrap_err().len(), 1);
    }
}

#[test]
fn expensive_regular_expressions_are_refused_in_every_kind() {
    let many = |item: &str| vec![item; 40].join(",");
    let matches = many("{uri: {regex: '.{1,900}'}}");
    let rewrites = many("{rewrite: {uri_regex_rewrite: {match: '.{1,900}', rewrite: a}}}");
    let paths = many("{path: {type: RegularExpression, value: '.{1,900}'}}");
    let filters = many(&format!("{{filter: {{expression: \"{}true\"}}}}", "request.path.matches('a') && ".repeat(8)));
    for text in [
        routes("a/b", "a", &format!("{{match: [{matches}], directResponse: {{status: 200}}}}")),
        routes("a/b", "a", &rewrites),
        object("gateway.networking.k8s.io/v1", "HTTPRoute", "a/b", &format!("{{rules: [{{matches: [{paths}]}}]}}")),
        object("telemetry.istio.io/v1", "Telemetry", "a/b", &format!("{{accessLogging: [{filters}]}}")),
    ] {
        assert!(first_error(&text).contains("32 MiB of compiled regular expressions"), "{text}");
    }
}

#[test]
fn routes_count_once_for_each_host() {
    let rule = format!("{{directResponse: {{status: 200, body: {{string: {}}}}}}}", "x".repeat(90_000));
    let hosts = |count: usize| (0..count).map(|number| format!("h{number}")).collect::<Vec<_>>().join(",");
    for hosts in [hosts(100), "'*.a.svc.cluster.local'".into()] {
        assert!(parse_documents("f", &routes("a/b", &hosts, &rule))[0].is_ok());
    }
    for hosts in [hosts(200), "'*.svc.cluster.local'".into()] {
        assert!(first_error(&routes("a/b", &hosts, &rule)).contains("a size of 16 MiB"));
    }
}

/// Returns the names of a namespace's policies, each with whether it is a denial in place of the written one.
fn policies(compiled: &Compiled, namespace: &str) -> Vec<(String, bool)> {
    let Resource::Security(security) = &*compiled.resources[&*format!("security/{namespace}")] else { panic!() };
    security.authorization.iter().map(|one| (one.policy.name.clone(), one.policy.invalid)).collect()
}

#[test]
fn a_policy_beyond_the_limit_of_its_namespace_denies_until_there_is_room() {
    let files = [policy("a/first", "/a"), policy("a/second", "/a"), policy("a/third", "/a"), policy("b/other", "/a")];
    let mut cluster = Cluster::new("east", &files.each_ref().map(String::as_str), &[]);
    for file in ["00.yaml", "01.yaml", "03.yaml"] {
        inflate(&mut cluster, file, 10 << 20);
    }
    let full = cluster.compile_next(Compilation::default());
    assert_eq!(
        policies(&full.compiled, "a"),
        [("first".into(), false), ("second".into(), true), ("third".into(), false)]
    );
    assert_eq!(policies(&full.compiled, "b"), [("other".into(), false)]);
    assert_eq!(finding_fields(&full.compiled), [(Kind::FullyInvalid, "spec"), (Kind::DeniesAll, "spec")]);
    cluster.set_file("00.yaml", "");
    let with_room = cluster.compile_next(full).compiled;
    assert_eq!(policies(&with_room, "a"), [("second".into(), false), ("third".into(), false)]);
    assert_eq!(with_room.findings, []);
}

#[test]
fn a_route_beyond_the_limit_has_no_effect_and_other_findings_keep_their_lines() {
    let answer = "{directResponse: {status: 200}}";
    let second = routes("bookinfo/b", "details", answer) + &routes("other/c", "missing", answer);
    let mut cluster = Cluster::new("east", &[DETAILS, &routes("bookinfo/a", "absent", answer), &second], &[]);
    inflate(&mut cluster, "01.yaml", 10 << 20);
    inflate(&mut cluster, "02.yaml", 10 << 20);
    let compiled = cluster.compile();
    let without_routes = Cluster::new("east", &[DETAILS], &[]).compile();
    // The hosts of the other routes take indexes too.
    let address_index = service(&compiled).address_index;
    assert_eq!(service(&compiled), &Service { address_index, ..service(&without_routes).clone() });
    let of_second = compiled.findings.iter().filter(|finding| finding.file == "02.yaml");
    let found: Vec<_> = of_second.map(|finding| (finding.line, finding.kind)).collect();
    assert_eq!(found, [(1, Kind::FullyInvalid), (6, Kind::NoService)]);
}

#[test]
fn the_largest_delegate_is_left_out_first() {
    let root = routes(
        "bookinfo/root",
        "details",
        "{delegate: {name: large}}, {delegate: {name: small}}, {delegate: {name: large}}",
    );
    let delegate = |name| routes(name, "", "{directResponse: {status: 200}}");
    let mut cluster =
        Cluster::new("east", &[DETAILS, &root, &delegate("bookinfo/large"), &delegate("bookinfo/small")], &[]);
    let before = cluster.compile_next(Compilation::default());
    assert_eq!(before.compiled.findings, []);
    inflate(&mut cluster, "02.yaml", 10 << 20);
    assert_eq!(finding_fields(&cluster.compile_next(before).compiled), [(Kind::Invalid, "spec.http[2].delegate")]);
}

#[test]
fn the_policies_of_a_file_are_kept_at_their_lines_without_the_rest() {
    let text = [policy("a/a", "/a"), routes("a/b", "a", ""), policy("a/c", "/c"), policy("a/d", "/d")].concat();
    let kept = policy_documents(&text);
    assert!(!kept.contains("VirtualService"));
    assert_eq!(recover_policies(&kept), recover_policies(&text));
}

#[test]
fn the_name_of_a_file_cannot_add_a_line_to_a_message() {
    let file = InputFile { name: "a\x1b[31m\nb".into(), text: Ok("a: [".into()), is_found: false };
    assert!(analyze(&[file], "default").unwrap().messages[0].to_string().starts_with(r"a\u001b[31m\nb:"));
}
