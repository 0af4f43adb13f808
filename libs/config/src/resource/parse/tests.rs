//! Files as people write and save them, and the words for their faults.

use proptest::prelude::*;

use super::*;
use crate::resource::{Body, kubernetes};

const SERVICE: &str = "apiVersion: v1\nkind: Service\nmetadata:\n  name: a\n  namespace: n\nspec:\n  ports:\n    - port: 80\n      targetPort: 8080\n";

#[test]
fn each_document_of_a_file_is_parsed_by_its_kind() {
    let text = format!(
        "# only a comment\n---\n{SERVICE}---\napiVersion: multicluster.x-k8s.io/v1alpha1\nkind: ServiceExport\nmetadata:\n  name: a\n  namespace: n\n"
    );
    let objects: Vec<_> = parse_documents("a.yaml", &text).into_iter().map(Result::unwrap).collect();
    assert_eq!(objects.len(), 2);
    assert_eq!((objects[0].line, objects[1].line), (3, 13));
    let Body::Service(spec) = &objects[0].body else { panic!("{objects:?}") };
    assert_eq!(spec.ports[0].target_port, Some(kubernetes::TargetPort::Number(8080)));
}

#[test]
fn a_service_export_may_have_all_fields_of_the_mcs_api() {
    let text = "apiVersion: multicluster.x-k8s.io/v1alpha1\nkind: ServiceExport\nmetadata:\n  name: a\n  namespace: n\nspec:\n  exportedLabels: {team: shop}\n  exportedAnnotations: {example.com/owner: ann}\n";
    let Body::ServiceExport(spec) = parse_documents("a.yaml", text).remove(0).unwrap().body else { panic!() };
    assert_eq!(spec.exported_labels["team"], "shop");
    assert_eq!(spec.exported_annotations["example.com/owner"], "ann");
    assert_eq!(spec.consumers, None);
}

#[test]
fn an_error_has_file_line_field_and_reason() {
    let text = format!("{SERVICE}---\n{}", SERVICE.replace("port: 80\n", "port: eighty\n"));
    let results = parse_documents("a.yaml", &text);
    assert!(results[0].is_ok());
    let error = results[1].clone().unwrap_err().remove(0);
    assert_eq!((error.file.as_str(), error.field.as_str()), ("a.yaml", "spec.ports[0].port"), "{error}");
    assert_eq!(error.line, 10 + 8, "{error}");
    assert_eq!(error.reason, "\"port: eighty\" is not a whole number from 0 to 65535");
}

#[test]
fn lines_are_counted_as_in_an_editor() {
    let wrong = SERVICE.replace("port: 80\n", "port: eighty\n");
    let with = |name: &str| wrong.replace("name: a\n", name);
    for (text, line) in [
        (with("name: a\n"), 8),
        (wrong.replace('\n', "\r\n"), 8),
        (with("name: \"a\r\r b\"\n"), 8),
        (with("name: \"\u{e4}\u{1f600}\u{2028}\u{85}\"\n"), 8),
        (with("name: a\n  ?\r\r0\n"), 5),
    ] {
        let error = parse_documents("a.yaml", &text)[0].clone().unwrap_err().remove(0);
        assert_eq!(error.line, line, "{text:?}: {error}");
    }
}

#[test]
fn a_target_port_is_a_number_or_the_name_of_a_container_port() {
    let read = |port: &str| {
        let text = SERVICE.replace("targetPort: 8080", &format!("targetPort: {port}"));
        match parse_documents("a.yaml", &text).remove(0).map_err(|mut errors| errors.remove(0))?.body {
            Body::Service(mut spec) => Ok(spec.ports.remove(0).target_port.unwrap()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(read("http-1"), Ok(kubernetes::TargetPort::Name("http-1".into())));
    for wrong in ["70000", "-1", "Http", "a-name-of-16-byt", "a--b", "\"\""] {
        let error: ObjectError = read(wrong).unwrap_err();
        assert_eq!(error.field, "spec.ports[0].targetPort", "{error}");
        assert!(error.reason.contains("is not a port"), "{error}");
    }
}

#[test]
fn documents_that_did_not_change_are_not_parsed_again() {
    let service = |name: &str| format!("apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{}}\n");
    let old = [service("a"), service("b"), service("c")].join("---\n");
    let objects = parse_file(&old).unwrap();
    let new = [service("a"), service("b2"), "# a comment\n---\n".to_owned() + &service("c")].join("---\n");
    let again = parse_changed_documents("f", &new, (&old, &objects)).unwrap();
    assert_eq!(again.at_current_lines().collect::<ParsedFile>(), parse_file(&new).unwrap());
    assert!(Arc::ptr_eq(&again[0], &objects[0]) && Arc::ptr_eq(&again[2], &objects[2]));
    assert_eq!(again.lines()[2], objects.lines()[2] + 2);
    assert_eq!(parse_changed_documents("f", "kind: 1\n", (&old, &objects)).unwrap_err().len(), 1);
}

fn parse_file(text: &str) -> Result<ParsedFile, Vec<ObjectError>> {
    parse_documents("f", text).into_iter().map(|object| object.map(Arc::new)).collect()
}

/// Parses each version of a file on top of the one before it.
fn parse_versions(versions: &[&str]) -> ParsedFile {
    let next = |(old, objects), new| (new, parse_changed_documents("f", new, (old, &objects)).unwrap());
    versions.iter().copied().fold(("", ParsedFile::default()), next).1.at_current_lines().collect()
}

const ROUTE: &str =
    "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: a}\nspec:\n  hosts: [a]\n  http:\n";

fn bodies(text: &str) -> Vec<Body> {
    parse_documents("f", text).into_iter().map(|object| object.unwrap().body).collect()
}

fn errors(text: &str) -> Vec<String> {
    parse_documents("f", text).into_iter().filter_map(Result::err).flatten().map(|error| error.to_string()).collect()
}

#[test]
fn all_faults_of_a_document_are_reported_once_at_their_own_lines() {
    let rules = "  - timeuot: 1s
    retries: {attempts: many}
    route:
    - destination: {host: a, port: 80}
  - route: {destination: {host: a}}
    name: x
    name: y
";
    assert_eq!(
        errors(&format!("{}{rules}", ROUTE.replace("name: a", "labels: []"))),
        [
            "f:3: metadata.labels: this is a list; write a mapping of `name: value`",
            "f:3: metadata.name: it is missing",
            "f:7: spec.http[0].timeuot: unknown field `timeuot`; did you mean `timeout`?",
            "f:8: spec.http[0].retries.attempts: \"attempts: many\" is not a whole number from 0 to 4294967295",
            "f:10: spec.http[0].route[0].destination.port: this is a single value; write a mapping with fields of: number",
            "f:11: spec.http[1].route: this is a mapping; write a list, with `- ` before each item",
            "f:13: spec.http[1].name: it is set in line 12 already; keep one",
        ]
    );
}

#[test]
fn a_misspelt_field_does_not_hide_an_invalid_value_of_another() {
    let policy = "apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {name: a}\nspec:\n  tier: []\n  leave:\n    healthy_share: 7\n";
    let errors = errors(policy);
    assert!(errors.len() == 2 && errors[1].starts_with("f:7: spec.leave.healthyShare: "), "{errors:?}");
}

#[test]
fn nulls_snake_case_quoted_numbers_and_merge_keys_give_the_same_object() {
    let rule = |rest: &str| bodies(&format!("{ROUTE}  - route: [{{destination: {{host: a}}}}]\n    {rest}\n"));
    for written in [
        "retries: {attempts: '3', per_try_timeout: 2s}",
        "retries: {attempts: 3.0, perTryTimeout: 2s, backoff: null}\n    timeout:\n    match: ~\n  -",
        "retries: {<<: [&base {attempts: 1, perTryTimeout: 2s}, *base], attempts: 3}",
    ] {
        assert_eq!(rule(written), rule("retries: {attempts: 3, perTryTimeout: 2s}"), "{written}");
    }
}

#[test]
fn every_way_to_separate_and_encode_documents_is_read() {
    let expected = bodies(&[SERVICE; 2].join("---\n"));
    for separator in
        ["---\t# b\n", "--- \r\n---\n", "...\n%YAML 1.1\n---\n", "\u{feff}---\n", "--- !!map\n", "--- null\n---\n"]
    {
        assert_eq!(bodies(&[SERVICE; 2].join(separator)), expected, "{separator:?}");
    }
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        for text in [SERVICE.to_owned(), format!("\u{feff}{SERVICE}")] {
            assert_eq!(bodies(&decode(text.encode_utf16().flat_map(unit).collect()).unwrap()), expected[..1]);
        }
    }
    assert!(decode(b"a: 1\n# caf\xe9\n".into()).unwrap_err().reason.starts_with("line 2 is not in UTF-8"));
}

#[test]
fn usual_mistakes_in_the_syntax_are_named() {
    for (text, expected) in [
        (format!("kind: ConfigMap\n{SERVICE}"), "f:3: kind: it is set twice; put a line `---`"),
        (ROUTE.replace("[a]", "[*.example.com]"), "put a wildcard in quotes"),
        (SERVICE.replace("kind: ", "kind:\u{a0}"), "f:2: this line has a no-break space"),
        (SERVICE.replace("  ports", "\tports"), "indent with spaces"),
        (SERVICE.replace("name: a", "name: {{ .Values.name }}"), "f:4: this is a template"),
    ] {
        assert!(errors(&text)[0].contains(expected), "{:?}", errors(&text));
    }
}

#[test]
fn only_kinds_that_do_not_configure_a_mesh_are_passed_over() {
    for (version, kind, spec, expected) in [
        ("apps/v1", "Deployment", "{}", ""),
        ("serving.knative.dev/v1", "Service", "{}", ""),
        ("multicluster.x-k8s.io/v1alpha1", "ServiceImport", "{}", ""),
        ("extensions.istio.io/v1alpha1", "WasmPlugin", "{}", "requests pass without the extension"),
        ("policy.linkerd.io/v1alpha1", "AuthorizationPolicy", "{}", "must begin with security.istio.io/"),
        ("security.isito.io/v1", "RequestAuthentication", "{}", "must begin with security.istio.io/"),
        ("rbac.istio.io/v1alpha1", "ServiceRole", "{}", "not supported"),
        ("v1", "Servise", "{}", "did you mean `Service`?"),
        ("apps/v1", "Service", "{}", "must be v1"),
        ("v1", "VirtualService", "{}", "must begin with networking.istio.io/"),
    ] {
        let text = format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: a}}\nspec: {spec}");
        assert_eq!(parse_documents("f", &text).is_empty(), expected.is_empty(), "{text}");
        assert!(errors(&text).concat().contains(expected), "{:?}", errors(&text));
    }
}

const PARTS: [&str; 4] = [
    SERVICE,
    "# nothing\n",
    "apiVersion: v1\nkind: ServiceAccount\n",
    "kind: List\nitems:\n- {apiVersion: v1, kind: Namespace, metadata: {name: a}}\n- {apiVersion: v1, kind: Namespace, metadata: {name: b}}\n",
];

fn file() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(&PARTS[..]), 0..5).prop_map(|parts| parts.join("---\n"))
}

proptest! {
    #[test]
    fn parsing_a_change_equals_parsing_from_nothing(first in file(), old in file(), new in file()) {
        prop_assert_eq!(parse_versions(&[&first, &old, &new]), parse_file(&new).unwrap());
    }

    #[test]
    fn a_document_of_a_known_kind_never_vanishes(rest in "(route|match|uri|<<|&a |\\*a|: |- |\n    |[\\[\\]{},~1\r]){0,20}") {
        let results = parse_documents("f", &format!("{ROUTE}  - {rest}"));
        prop_assert!(results.len() == 1 && results[0] != Err(vec![]));
    }
}

proptest::proptest! {
    #[test]
    fn a_changed_file_gives_the_same_objects_as_a_new_one(
        old in proptest::collection::vec((0..40_u8, 0..7_usize), 0..12),
        (position, removed, added) in (0..12_usize, 0..3_usize, proptest::collection::vec((0..40_u8, 0..7_usize), 0..3)),
        has_final_marker: bool,
    ) {
        let text = |documents: &[(u8, usize)]| {
            let markers = ["---\n", "---\r\n", "# é\n---\n\n", "...\n", "--- # a\n", "---\n---\n", "--- "];
            let document = |(name, marker): &(u8, usize)| {
                format!("{}{{apiVersion: v1, kind: Namespace, metadata: {{name: n{name}}}}}\n", markers[*marker])
            };
            let text: String = documents.iter().map(document).collect();
            if has_final_marker { text + "---\n" } else { text.trim_end().to_owned() }
        };
        let mut new = old.clone();
        new.splice(position.min(old.len())..(position + removed).min(old.len()), added);
        let (old, new) = (text(&old), text(&new));
        proptest::prop_assert_eq!(parse_versions(&[&old, &new]), parse_file(&new).unwrap());
        proptest::prop_assert_eq!(parse_versions(&[&old, &new, &old]), parse_file(&old).unwrap());
    }
}
