//! Lua scripts of EnvoyFilters and TrafficExtensions: their faults, and which proxies get what.

use std::{sync::Arc, time::Duration};

use isthmus_config::{
    compile::{Compilation, Compiled, PodDetails, finding::Kind},
    resource::{parse_documents, recover_policies},
};
use isthmus_mesh::model::{
    Resource,
    filter::{Action, Filter, Filters, ScriptLimits},
};

use super::{
    analysis::analyzed,
    support::{Cluster, DETAILS, finding_fields, with_details, yaml},
};

const SIMPLE: &str = "function envoy_on_request(r) r:headers():add('a', 'b') end";
const LOGGING: &str = "function envoy_on_request(r) r:logInfo('a') end";
const GUARD: &str = "function envoy_on_request(r) r:respond({}) end";

fn extension(key: &str, fields: &str, source: &str) -> String {
    yaml(&format!("TrafficExtension {key}"), "", &format!("spec: {{lua: {{inlineCode: {source:?}}}, {fields}}}"))
}

fn envoy_filter(key: &str, patches: &str) -> String {
    yaml(&format!("EnvoyFilter {key}"), "", &format!("spec: {{configPatches: [{patches}]}}"))
}

fn lua(config: &str) -> String {
    format!(
        "{{applyTo: HTTP_FILTER, patch: {{operation: ADD, value: {{name: f, typed_config: {{'@type': v3.Lua, {config}}}}}}}}}"
    )
}

fn of_route(config: &str) -> String {
    let value = format!("{{typed_per_filter_config: {{f: {{'@type': v3.LuaPerRoute, {config}}}}}}}");
    format!("{{applyTo: HTTP_ROUTE, patch: {{operation: MERGE, value: {value}}}}}")
}

fn filters<'a>(compiled: &'a Compiled, namespace: Option<&str>) -> &'a Filters {
    match compiled.resources.get(Filters::key(namespace).as_str()).map(AsRef::as_ref) {
        Some(Resource::Filters(filters)) => filters,
        other => panic!("{other:?}"),
    }
}

fn kinds<'a>(filters: impl IntoIterator<Item = &'a Filter>) -> Vec<&'static str> {
    let kind = |filter: &Filter| match filter.action {
        Action::Script(_) => "script",
        Action::RequestHeaders(_) => "headers",
        Action::Cluster(_) => "cluster",
        _ => "other",
    };
    filters.into_iter().map(kind).collect()
}

#[test]
fn a_faulty_script_makes_its_object_invalid_wherever_it_stands() {
    for (source, reason) in
        [("local a\nif a then", "line 2 of the script: 'end' expected"), ("\n\nio.open('a')", "line 3 of")]
    {
        for (text, field) in [
            (extension("shop/a", "", source), "spec.lua.inlineCode"),
            (envoy_filter("shop/a", &lua(&format!("inline_code: {source:?}"))), "typed_config.inline_code"),
            (envoy_filter("shop/a", &lua(&format!("defaultSourceCode: {{inlineString: {source:?}}}"))), "inlineString"),
            (
                envoy_filter("shop/a", &lua(&format!("source_codes: {{a.lua: {{inline_string: {source:?}}}}}"))),
                "[a.lua].inline_string",
            ),
            (
                envoy_filter("shop/a", &of_route(&format!("source_code: {{inline_string: {source:?}}}"))),
                "inline_string",
            ),
        ] {
            let errors = parse_documents("a.yaml", &text).remove(0).unwrap_err();
            assert!(errors[0].field.ends_with(field) && errors[0].reason.starts_with(reason), "{errors:?}");
        }
    }
}

#[test]
fn analyze_names_the_line_of_a_syntax_error_and_refuses_wasm() {
    let head = "apiVersion: extensions.istio.io/v1alpha1\nkind: TrafficExtension\nmetadata: {name: a}\nspec:\n";
    let script =
        "  lua:\n    inlineCode: |\n      function envoy_on_request(handle)\n        handle:logInfo('a'\n      end\n";
    let message = analyzed(&[&format!("{head}{script}")]).messages[0].to_string();
    assert!(
        message.contains("error") && message.contains("line 3 of the script: ')' expected (to close '(' at line 2)"),
        "{message}"
    );
    let message = analyzed(&[&format!("{head}  wasm: {{url: 'oci://a'}}\n")]).messages[0].to_string();
    assert!(message.contains("error") && message.contains("Wasm is not supported"), "{message}");
}

#[test]
fn a_script_that_only_changes_headers_also_works_where_no_script_runs() {
    let compiled = with_details(&[extension("bookinfo/a", "", SIMPLE), extension("bookinfo/b", "", LOGGING)]);
    let own = filters(&compiled, Some("bookinfo"));
    assert_eq!(kinds(own.current()), ["script", "script"]);
    assert_eq!(kinds(own.for_shared_process()), ["headers"]);

    let compiled = with_details(&[extension("istio-system/a", "", SIMPLE)]);
    assert_eq!(kinds(filters(&compiled, None).for_shared_process()), ["script"]);
}

#[test]
fn a_script_that_does_not_run_for_an_ambient_pod_is_reported() {
    for (text, expected) in [
        (extension("bookinfo/a", "", LOGGING), vec![(Kind::NotEnforced, "spec")]),
        (envoy_filter("bookinfo/a", &lua(&format!("inlineCode: {LOGGING:?}"))), vec![(Kind::NotEnforced, "spec")]),
        (extension("bookinfo/a", "", GUARD), vec![(Kind::DeniesAll, "spec")]),
        (extension("bookinfo/a", "", SIMPLE), vec![]),
        (extension("isthmus-system/a", "", LOGGING), vec![]),
    ] {
        let mut cluster = Cluster::new("east", &[&text], &["a"]);
        assert_eq!(finding_fields(&cluster.compile()), []);
        let mut pod = super::support::workload("east", 0, "a");
        pod.pod = Some(PodDetails { is_ambient: true, ..PodDetails::default() });
        cluster.workloads = std::iter::once(pod).collect();
        assert_eq!(finding_fields(&cluster.compile()), expected, "{text}");
    }
}

#[test]
fn a_cluster_of_another_object_is_added_if_a_script_names_it() {
    let calling = extension("bookinfo/a", "", "function envoy_on_request(r) r:httpCall('audit', {}) end");
    let endpoints =
        "[{lb_endpoints: [{endpoint: {address: {socket_address: {protocol: TCP, address: a.test, port_value: 80}}}}]}]";
    let patch = format!(
        "{{applyTo: CLUSTER, patch: {{operation: ADD, value: {{name: audit, load_assignment: {{endpoints: {endpoints}}}}}}}}}"
    );
    let compiled = with_details(&[calling.clone(), envoy_filter("bookinfo/b", &patch)]);
    assert_eq!(finding_fields(&compiled), []);
    assert_eq!(kinds(filters(&compiled, Some("bookinfo")).current()), ["script", "cluster"]);
    assert_eq!(finding_fields(&with_details(&[calling, envoy_filter("other/b", &patch)])), [(Kind::NoService, "spec")]);
}

#[test]
fn what_has_no_effect_is_reported() {
    let gateway = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: a}]";
    let default = lua(&format!("inlineCode: {LOGGING:?}"));
    for (text, kind, reason) in [
        (extension("bookinfo/a", "", "function on_request() end"), Kind::Unsupported, "envoy_on_request"),
        (extension("bookinfo/a", gateway, LOGGING), Kind::NoGateway, "bookinfo/a"),
        (
            extension("bookinfo/a", "targetRefs: [{kind: Service, name: details}]", LOGGING),
            Kind::NotEnforced,
            "waypoint",
        ),
        (envoy_filter("bookinfo/a", &of_route("disabled: true")), Kind::Unsupported, "named f"),
        (envoy_filter("bookinfo/a", &format!("{default}, {}", of_route("name: b"))), Kind::Unsupported, "named b"),
    ] {
        let compiled = with_details(std::slice::from_ref(&text));
        let [finding] = &compiled.findings[..] else { panic!("{text}: {:?}", compiled.findings) };
        assert!(finding.kind == kind && finding.reason.contains(reason), "{text}: {finding}");
    }
}

#[test]
fn a_script_that_no_proxy_runs_is_reported() {
    let ingress = "selector: {matchLabels: {istio: ingressgateway}}";
    let for_gateways = lua(&format!("inlineCode: {LOGGING:?}")).replace("patch:", "match: {context: GATEWAY}, patch:");
    let at_sidecars =
        format!("spec: {{workloadSelector: {{labels: {{app: details}}}}, configPatches: [{for_gateways}]}}");
    for (text, reason) in [
        (extension("bookinfo/a", "selector: {matchLabels: {app: details}}", LOGGING), ""),
        (extension("istio-system/a", ingress, LOGGING), ""),
        (extension("bookinfo/a", "selector: {matchLabels: {app: detials}}", LOGGING), "no workload has these labels"),
        (extension("bookinfo/a", ingress, LOGGING), "bookinfo has no such gateway"),
        (
            extension("istio-system/a", &format!("{ingress}, match: [{{mode: SERVER}}]"), LOGGING),
            "it selects a gateway",
        ),
        (yaml("EnvoyFilter bookinfo/a", "", &at_sidecars), "it selects sidecars"),
    ] {
        let compiled = Cluster::new("east", &[&text], &["a"]).compile();
        let found: String = compiled.findings.iter().map(|finding| finding.reason.as_str()).collect();
        assert!(found.starts_with(reason) && found.is_empty() == reason.is_empty(), "{text}: {found}");
    }
}

#[test]
fn the_routes_of_a_port_may_have_istios_name() {
    let patched = |matching: &str| {
        let of_route = of_route("disabled: true").replace("patch:", &format!("match: {{{matching}}}, patch:"));
        with_details(&[envoy_filter(
            "bookinfo/a",
            &format!("{}, {of_route}", lua(&format!("inlineCode: {LOGGING:?}"))),
        )])
    };
    for (context, name, port) in [("GATEWAY", "http.8080", 8080), ("SIDECAR_OUTBOUND", "9080", 9080)] {
        let by_name = patched(&format!("context: {context}, routeConfiguration: {{name: '{name}'}}"));
        let by_port = patched(&format!("context: {context}, routeConfiguration: {{portNumber: {port}}}"));
        assert_eq!(filters(&by_name, Some("bookinfo")), filters(&by_port, Some("bookinfo")));
    }
    assert!(patched("routeConfiguration: {name: https.443.a}").findings[0].reason.contains("write portNumber"));
}

#[test]
fn a_port_route_or_host_that_does_not_exist_is_reported_until_it_is_created() {
    let on_port = |mode: &str, port: u16| {
        extension("bookinfo/a", &format!("match: [{{mode: {mode}, ports: [{{number: {port}}}]}}]"), LOGGING)
    };
    let on_route = |name: &str| {
        let matching = format!("match: {{routeConfiguration: {{vhost: {{route: {{name: {name}}}}}}}}}, patch:");
        let patches =
            [lua(&format!("inlineCode: {LOGGING:?}")), of_route("disabled: true").replace("patch:", &matching)];
        envoy_filter("bookinfo/a", &patches.join(", "))
    };
    let calling = |cluster: &str| {
        extension("bookinfo/a", "", &format!("function envoy_on_request(r) r:httpCall('{cluster}', {{}}) end"))
    };
    let service = yaml("Service bookinfo/web", "", "spec: {ports: [{name: http, port: 80, targetPort: 8000}]}");
    let rule = "{name: api, match: [{name: v1, uri: {prefix: /}}], route: [{destination: {host: details}}]}";
    let routes = yaml("VirtualService bookinfo/b", "", &format!("spec: {{hosts: [details], http: [{rule}]}}"));
    let entry = yaml(
        "ServiceEntry bookinfo/b",
        "",
        "spec: {hosts: ['*.a.test'], ports: [{number: 80, name: http, protocol: HTTP}]}",
    );
    for (script, reason, created, is_resolved) in [
        (on_port("CLIENT", 80), "names port 80", &service, true),
        (on_port("SERVER", 8000), "names port 8000", &service, true),
        (on_port("SERVER", 80), "names port 80", &service, false),
        (on_route("api.v1"), "names the route api.v1", &routes, true),
        (on_route("api"), "names the route api", &routes, false),
        (calling("outbound|80||web.bookinfo.svc.cluster.local"), "calls web.bookinfo", &service, true),
        (calling("outbound|81||web.bookinfo.svc.cluster.local"), "at port 81", &service, false),
        (calling("outbound|80||www.a.test"), "calls www.a.test", &entry, true),
        (calling("outbound|80|www.a.test"), "write outbound|PORT||HOST", &entry, false),
    ] {
        let is_reported = |compiled: &Compiled| compiled.findings.iter().any(|finding| finding.reason.contains(reason));
        let mut cluster = Cluster::new("east", &[DETAILS, &script], &["a"]);
        let before = cluster.compile_next(Compilation::default());
        assert!(is_reported(&before.compiled), "{script}");
        cluster.add_file(created);
        assert_eq!(is_reported(&cluster.compile_next(before).compiled), !is_resolved, "{script}");
    }
}

#[test]
fn a_refused_script_denies_its_requests_only_if_it_may_answer_or_change_them() {
    let guard = "function envoy_on_request(r) r:respond({}) end";
    let broken = format!("{guard} end");
    let actions = |text: &str| {
        let mut cluster = Cluster::new("east", &[DETAILS], &["a"]);
        cluster.files.insert("f".into(), Arc::new(recover_policies(text).into_iter().map(Arc::new).collect()));
        let compiled = cluster.compile();
        filters(&compiled, Some("bookinfo")).current().map(|filter| filter.action.clone()).collect::<Vec<_>>()
    };
    for text in [
        extension("bookinfo/a", "", &broken),
        extension("bookinfo/a", "phase: NEVER", guard),
        extension("bookinfo/a", "phase: [", guard),
        envoy_filter("bookinfo/a", &lua(&format!("inlineCode: [{guard:?}"))),
        envoy_filter("bookinfo/a", &lua("default_source_code: {filename: [a.lua}")),
        extension("bookinfo/a", "", &format!("{SIMPLE} end")),
        extension("bookinfo/a", "", "function envoy_on_request(r) r:headers():\u{b7}remove('x-user') end"),
        extension("bookinfo/a", "", "function envoy_on_request(r) require('login').check(r) end"),
        extension("bookinfo/a", "", "dofile 'login.lua'"),
        envoy_filter("bookinfo/a", &lua("default_source_code: {filename: a.lua}")),
        envoy_filter("bookinfo/a", &lua("sourceCodes: {a: {inlineBytes: YQ==}}")),
        envoy_filter("bookinfo/a", &lua(&format!("inlineCode: {broken:?}"))),
        envoy_filter("bookinfo/a", &lua(&format!("inlineCod: {guard:?}"))),
    ] {
        assert_eq!(actions(&text), [Action::deny_for_invalid_guard()], "{text}");
    }
    assert!(matches!(actions(&extension("bookinfo/a", "", guard))[..], [Action::Script(_)]));
    assert_eq!(recover_policies(&extension("bookinfo/a", "", &format!("{LOGGING} end"))), []);
    assert_eq!(recover_policies(&extension("bookinfo/a", "phase: [", LOGGING)), []);
}

#[test]
fn a_route_that_names_unknown_code_of_a_guard_is_denied() {
    let filter = lua(&format!("source_codes: {{login: {{inline_string: {GUARD:?}}}}}"));
    let compiled = with_details(&[envoy_filter("bookinfo/a", &format!("{filter}, {}", of_route("name: lgoin")))]);
    assert_eq!(finding_fields(&compiled), [(Kind::DeniesAll, "spec")]);
    assert_eq!(filters(&compiled, Some("bookinfo")).current().last().unwrap().action, Action::deny_for_invalid_guard());
}

#[test]
fn without_kubernetes_the_guard_of_a_gateway_runs_at_the_shared_ingress() {
    let spec = "spec: {gatewayClassName: istio, listeners: [{name: http, port: 80, protocol: HTTP}]}";
    let target = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]";
    let files = [&*extension("shop/a", target, GUARD), &yaml("ApiGateway shop/edge", "", spec)];
    let mut cluster = Cluster::new("east", &files, &[]);
    assert_eq!(filters(&cluster.compile(), None).filters[0].labels["istio"], "ingressgateway");
    cluster.move_to_api_server("00.yaml");
    assert!(filters(&cluster.compile(), Some("shop")).filters[0].labels.values().eq(["edge"]));
}

#[test]
fn without_kubernetes_a_script_of_a_gateway_that_is_no_guard_is_reported() {
    let spec = "spec: {gatewayClassName: istio, listeners: [{name: http, port: 80, protocol: HTTP}]}";
    let target = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]";
    let files = [&*extension("shop/a", target, LOGGING), &yaml("ApiGateway shop/edge", "", spec)];
    let mut cluster = Cluster::new("east", &files, &[]);
    assert_eq!(finding_fields(&cluster.compile()), [(Kind::Unsupported, "spec.targetRefs[0]")]);
    cluster.move_to_api_server("00.yaml");
    assert_eq!(finding_fields(&cluster.compile()), []);
}

#[test]
fn annotations_raise_the_limits_within_bounds() {
    let annotated = |time: &str, body: &str| {
        let metadata =
            format!("annotations: {{isthmus.dev/scriptTimeLimit: {time}, isthmus.dev/scriptBodyLimit: {body}}}");
        yaml("TrafficExtension bookinfo/a", &metadata, &format!("spec: {{lua: {{inlineCode: {LOGGING:?}}}}}"))
    };
    let compiled = with_details(&[annotated("2s", "8Mi")]);
    assert_eq!(finding_fields(&compiled), []);
    let expected = ScriptLimits { time: Some(Duration::from_secs(2)), body: Some(8 << 20) };
    assert!(
        matches!(&filters(&compiled, Some("bookinfo")).filters[0].action, Action::Script(own) if own.limits == expected)
    );
    for text in [annotated("1h", "8Mi"), annotated("2s", "129Mi"), annotated("2s", "8MB")] {
        assert!(parse_documents("a.yaml", &text)[0].is_err(), "{text}");
    }
}
