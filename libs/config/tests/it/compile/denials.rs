//! Where a guard that cannot be used denies, and what an explanation and an upgrade say about it.

use std::sync::Arc;

use isthmus_config::{
    analysis::{InputFile, Message, RunningPod, denials},
    compile::{Compilation, Compiled},
    explain::{ProxyView, check_destinations, explain},
};
use isthmus_mesh::model::{
    NodePod, Resource,
    node_pod::{AmbientPod, Gate, Mode},
    proxy::Proxy,
    security::Applied,
};

use super::{
    analysis::analyzed,
    explain::{get, steps},
    support::{Cluster, with_details, yaml},
};

fn is_closed(compiled: &Compiled, namespace: &str, app: &str) -> bool {
    let resources = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Security(security) if security.concerns(namespace) => Some(&**security),
        _ => None,
    });
    let labels = [("app".into(), app.into())].into();
    Applied::new(resources, namespace, &labels).authorization(Some(5432)).any(|policy| policy.invalid)
}

fn denials_for_pod_in(namespace: &str, objects: &[String]) -> Vec<Message> {
    let file = InputFile { name: "a".into(), text: Ok(objects.join("\n---\n")), is_found: false };
    let mut pod = RunningPod::default();
    pod.namespace = namespace.into();
    denials(&[file], &[pod]).unwrap().messages
}

#[test]
fn a_guard_whose_namespace_cannot_exist_is_a_denial_for_every_pod() {
    let invalid_limit = |namespace: &str| {
        format!(
            "{{apiVersion: isthmus.dev/v1alpha1, kind: RateLimit, metadata: {{name: a, namespace: '{namespace}'}}, spec: {{rules: 1}}}}"
        )
    };
    assert_eq!(denials_for_pod_in("shop", &[invalid_limit("other")]).len(), 0);
    assert_eq!(denials_for_pod_in("shop", &[invalid_limit("${NAMESPACE}")]).len(), 1);
}

const SUPPRESS: &str = "annotations: {galley.istio.io/analyze-suppress: '*'}";

/// Returns policies of 0.8 MB each. The comment makes the file long enough for its aliases.
fn large_policies(count: usize, metadata: &str, target: &str) -> Vec<String> {
    let paths = format!("&a /{}{}", "x".repeat(4000), ",*a".repeat(200));
    let spec = format!("spec: {{action: DENY, rules: [{{to: [{{operation: {{paths: [{paths}]}}}}]}}], {target}}}");
    let policy = |number| yaml(&format!("AuthorizationPolicy shop/p{number}"), metadata, &spec);
    // The metadata and the spec get a line each, as in real files.
    let lines = |policy: String| policy.replacen(", spec:", ",\n spec:", 1);
    (0..count).map(|number| format!("{}\n# {}", lines(policy(number)), "x".repeat(20_000))).collect()
}

#[test]
fn policies_beyond_a_size_limit_are_denials_that_no_annotation_hides() {
    let gateway = |class: &str, listener: &str| {
        yaml("ApiGateway shop/a", SUPPRESS, &format!("spec: {{gatewayClassName: {class}, listeners: [{listener}]}}"))
    };
    let ingress = gateway("isthmus", "{name: a, port: 80, protocol: HTTP}");
    let for_all = "{name: a, port: 15008, protocol: HBONE, allowedRoutes: {namespaces: {from: All}}}";
    let waypoint = gateway("istio-waypoint", for_all);
    let labels = "labels: {istio.io/use-waypoint: a, istio.io/use-waypoint-namespace: shop}";
    let service = "spec: {selector: {app: a}, ports: [{name: http, port: 80}]}";
    let service = yaml("Service cart/a", labels, service);
    // The policies of each namespace fit, but those of the waypoint do not fit beside the ones of `cart`.
    let of_cart = large_policies(4, SUPPRESS, "").iter().map(|policy| policy.replace("shop", "cart")).collect();
    let at_gateway = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: a}]";
    let attached = large_policies(4, SUPPRESS, at_gateway);
    for (objects, expected) in [
        (large_policies(8, SUPPRESS, ""), "the policies of its namespace exceed"),
        ([attached.clone(), vec![ingress]].concat(), "the policies for Gateways exceed"),
        ([attached, of_cart, vec![waypoint, service]].concat(), "with the policies of waypoints"),
    ] {
        let listed = denials_for_pod_in("shop", &objects);
        assert!(listed.len() == 1 && listed[0].reason.contains(expected), "{expected}: {listed:?}");
        assert!(analyzed(&[&objects.join("\n---\n")]).messages.contains(&listed[0]), "{expected}");
    }
}

#[test]
fn gateways_with_pods_of_their_own_do_not_meet_the_limit_of_the_shared_ingress() {
    let spec = "spec: {gatewayClassName: isthmus, listeners: [{name: a, port: 80, protocol: HTTP}]}";
    let at_gateway = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: a}]";
    let objects = [large_policies(4, "", at_gateway), vec![yaml("ApiGateway shop/a", "", spec)]].concat();
    let file = InputFile { name: "a".into(), text: Ok(objects.join("\n---\n")), is_found: false };
    let mut pod = RunningPod::default();
    pod.namespace = "shop".into();
    pod.labels.insert("gateway.networking.k8s.io/gateway-name".into(), "a".into());
    assert_eq!(denials(&[file], &[pod]).unwrap().messages, []);
}

#[test]
fn an_invalid_policy_is_listed_once_even_beyond_a_limit() {
    let invalid = yaml("AuthorizationPolicy shop/a", SUPPRESS, "spec: {action: REFUSE}");
    assert_eq!(denials_for_pod_in("shop", &[invalid]).len(), 1);
    let objects = [large_policies(7, "", ""), large_policies(8, "lables: {}", "").split_off(7)].concat();
    let listed = denials_for_pod_in("shop", &objects);
    assert!(listed.len() == 1 && listed[0].field.starts_with("metadata"), "{listed:?}");
}

#[test]
fn a_refused_network_filter_for_gateways_closes_the_ingresses_of_its_scope_and_no_sidecar() {
    let guard = "spec: {configPatches: [{applyTo: NETWORK_FILTER, match: {context: GATEWAY}, \
                 patch: {operation: INSERT_FIRST, value: {name: envoy.filters.network.rbac}}}]}";
    let gateway =
        "spec: {selector: {app: edge}, servers: [{port: {number: 5432, name: a, protocol: TCP}, hosts: ['*']}]}";
    let gateway = format!(
        "{{apiVersion: networking.istio.io/v1, kind: Gateway, metadata: {{name: a, namespace: shop}}, {gateway}}}"
    );
    for (namespace, expected) in [("istio-system", [true, true]), ("shop", [true, false]), ("other", [false, false])] {
        let mut cluster = Cluster::new("east", &[&yaml(&format!("EnvoyFilter {namespace}/a"), "", guard)], &[]);
        let before = cluster.compile_next(Compilation::default());
        cluster.add_file(&gateway);
        let after = cluster.compile_next(before);
        assert_eq!(["shop", "istio-ingress"].map(|at| is_closed(&after.compiled, at, "edge")), expected, "{namespace}");
        assert!(!is_closed(&after.compiled, "shop", "cart"));
    }
}

#[test]
fn an_authorizer_with_hidden_tls_is_a_denial_for_the_pods_that_ask_it() {
    let provider = "{name: own, envoyExtAuthzHttp: {service: auth.example.com, port: 80}}";
    let config = format!(
        "{{apiVersion: install.istio.io/v1alpha1, kind: IstioOperator, spec: {{meshConfig: {{extensionProviders: [{provider}]}}}}}}"
    );
    let entry = "hosts: [auth.example.com], resolution: DNS, ports: [{number: 80, name: http, protocol: HTTP}]";
    for (namespace, entry_to, rule_to, mode, expected) in [
        ("shop", "*", ".", "SIMPLE", 1),
        ("shop", ".", ".", "SIMPLE", 1),
        ("shop", "*", "*", "SIMPLE", 0),
        ("shop", "*", ".", "DISABLE", 0),
        ("other", "*", ".", "SIMPLE", 0),
    ] {
        let rule = format!("host: auth.example.com, trafficPolicy: {{tls: {{mode: {mode}}}}}");
        let objects = [
            config.clone(),
            yaml("AuthorizationPolicy shop/a", "", "spec: {action: CUSTOM, provider: {name: own}, rules: [{}]}"),
            yaml("ServiceEntry auth/a", "", &format!("spec: {{{entry}, exportTo: ['{entry_to}']}}")),
            yaml("DestinationRule auth/a", "", &format!("spec: {{{rule}, exportTo: ['{rule_to}']}}")),
        ];
        let messages = denials_for_pod_in(namespace, &objects);
        assert_eq!(messages.len(), expected, "{namespace} {entry_to} {rule_to} {mode}: {messages:?}");
    }
}

#[test]
fn a_key_server_or_a_rate_limit_service_with_hidden_tls_is_a_denial() {
    let entry = "spec: {hosts: [a.example.com], resolution: DNS, ports: [{number: 80, name: http, protocol: HTTP}]}";
    let rule = "spec: {host: a.example.com, trafficPolicy: {tls: {mode: SIMPLE}}, exportTo: ['.']}";
    let denials_of = |name: &str, spec: &str| {
        let objects =
            [yaml(name, "", spec), yaml("ServiceEntry auth/a", "", entry), yaml("DestinationRule auth/a", "", rule)];
        denials_for_pod_in("shop", &objects)
    };
    let tokens = "spec: {jwtRules: [{issuer: a, jwksUri: 'http://a.example.com:80/keys'}]}";
    let messages = denials_of("RequestAuthentication shop/a", tokens);
    assert!(messages[0].reason.contains("the key server a.example.com:80"), "{messages:?}");
    assert!(denials_of("RequestAuthentication shop/a", &tokens.replace("http:", "https:")).is_empty());

    let limit = "spec: {configPatches: [{applyTo: HTTP_FILTER, match: {context: SIDECAR_INBOUND}, \
                 patch: {operation: INSERT_FIRST, value: {name: envoy.filters.http.ratelimit, typed_config: {\
                 '@type': type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit, domain: a, \
                 rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: 'outbound|80||a.example.com'}}}}}}}]}";
    let messages = denials_of("EnvoyFilter shop/a", limit);
    assert!(messages[0].reason.contains("the rate limit service a.example.com:80"), "{messages:?}");
}

#[test]
fn the_denial_for_a_script_is_explained_at_an_ambient_caller_and_destination() {
    let script = "spec: {lua: {inlineCode: 'function envoy_on_request(r) r:respond({}) end'}}";
    let compiled = with_details(&[yaml("TrafficExtension bookinfo/a", "", script)]);
    for (ambient, expected) in [("127.0.0.1", Some("denied")), ("127.0.0.2", Some("failure")), ("127.0.0.3", None)] {
        let details = AmbientPod { addresses: vec![ambient.parse().unwrap()], ..AmbientPod::default() };
        let pod = NodePod {
            node: "a".into(),
            uid: "a".into(),
            namespace: "bookinfo".into(),
            name: "a".into(),
            gate: Gate::default(),
            mode: Mode::Ambient(details.into()),
        };
        let resources = || compiled.resources.values().cloned();
        let cluster = ProxyView::new(Proxy::default(), resources().chain([Arc::new(Resource::NodePod(pod.into()))]));
        let proxy = Proxy {
            namespace: "bookinfo".into(),
            service_account: "web".into(),
            address: "127.0.0.2".parse().ok(),
            ..Proxy::default()
        };
        let mut caller = ProxyView::new(proxy, resources());
        assert!(caller.depends_on_mode());
        caller.read_mode_from(&cluster);
        let explanation = check_destinations(explain(&caller, &get("details", 9080, "/")), &caller, |_| Ok(&cluster));
        let denial = explanation.steps.iter().find(|step| step.detail.contains("ambient mode"));
        assert_eq!(denial.map(|step| step.step), expected, "{:?}", steps(&explanation));
        assert_eq!(explanation.error.is_some(), expected.is_some());
    }
}
