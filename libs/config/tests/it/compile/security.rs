//! Security policies: which workloads and ports they apply to, and what is reported about them.

mod invalid;
mod shared_ingress;

use isthmus_config::compile::{Compilation, Compiled, SidecarState, finding::Kind};
use isthmus_mesh::model::{
    Resource,
    security::{Applied, MtlsMode},
};

use crate::compile::{
    analysis::{APPLICATION, analyzed},
    support::{Cluster, DETAILS, finding_fields},
};

const OF_DETAILS: &str = "selector: {matchLabels: {app: details}}";
const GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: shop}
spec: {gatewayClassName: istio, listeners: [{name: http, port: 80, protocol: HTTP}]}
";

fn object(kind: &str, name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let metadata = format!("metadata:\n  name: {name}\n  namespace: {namespace}");
    format!("apiVersion: security.istio.io/v1beta1\nkind: {kind}\n{metadata}\nspec: {{{spec}}}\n")
}

fn policy(name: &str, spec: &str) -> String {
    object("AuthorizationPolicy", name, spec)
}

fn peer(name: &str, spec: &str) -> String {
    object("PeerAuthentication", name, spec)
}

fn with_metadata(object: &str, field: &str) -> String {
    object.replace("metadata:\n", &format!("metadata:\n  {field}\n"))
}

fn mesh_config(fields: &str) -> String {
    format!("apiVersion: install.istio.io/v1alpha1\nkind: IstioOperator\nspec: {{meshConfig: {{{fields}}}}}\n")
}

fn compiled(files: &[&str]) -> Compiled {
    Cluster::new("east", files, &["a"]).compile()
}

/// Returns what applies to a workload, which is written as `namespace label=value`.
fn applied<'a>(compiled: &'a Compiled, workload: &str) -> Applied<'a> {
    let (namespace, label) = workload.split_once(' ').unwrap();
    let labels = label.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    let resources = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Security(security) => Some(&**security),
        _ => None,
    });
    Applied::new(resources, namespace, &labels.into_iter().collect())
}

fn names(compiled: &Compiled, workload: &str, port: Option<u16>) -> String {
    applied(compiled, workload).authorization(port).map(|policy| &*policy.name).collect::<Vec<_>>().join(" ")
}

#[test]
fn policies_of_the_mesh_the_namespace_and_the_workload_add_up() {
    let compiled = compiled(&[
        &policy("isthmus-system/mesh", ""),
        &policy("isthmus-system/selective", OF_DETAILS),
        &policy("bookinfo/namespace", ""),
        &policy("bookinfo/workload", OF_DETAILS),
        &object("RequestAuthentication", "bookinfo/a", &format!("{OF_DETAILS}, jwtRules: [{{issuer: 'https://a'}}]")),
    ]);
    for (workload, expected, jwt_rules) in [
        ("bookinfo app=details", "mesh selective namespace workload", 1),
        ("bookinfo app=ratings", "mesh namespace", 0),
        ("shop app=details", "mesh selective", 0),
        ("isthmus-system app=other", "mesh", 0),
    ] {
        assert_eq!(names(&compiled, workload, None), expected);
        assert_eq!(applied(&compiled, workload).jwt_rules(Some(80)).count(), jwt_rules);
    }
    assert_eq!(compiled.findings, []);
}

#[test]
fn istio_system_is_a_root_namespace_unless_another_one_is_configured() {
    let (istio, own) = (policy("istio-system/istio", ""), policy("isthmus-system/own", ""));
    for (config, expected) in
        [("", "own istio"), ("rootNamespace: isthmus-system", "own"), ("rootNamespace: istio-system", "istio")]
    {
        assert_eq!(names(&compiled(&[&istio, &own, &mesh_config(config)]), "shop app=a", None), expected);
    }
}

#[test]
fn the_narrowest_level_that_sets_a_mode_decides() {
    let modes = [("UNSET", None), ("DISABLE", Some(MtlsMode::Disable)), ("STRICT", Some(MtlsMode::Strict))];
    for case in 0..81 {
        let levels @ [(port, _), (workload, _), (namespace, _), (mesh, _)] = [1, 3, 9, 27].map(|n| modes[case / n % 3]);
        let own = format!("{OF_DETAILS}, mtls: {{mode: {workload}}}, portLevelMtls: {{80: {{mode: {port}}}}}");
        let compiled = compiled(&[
            &peer("bookinfo/a", &format!("mtls: {{mode: {namespace}}}")),
            &peer("bookinfo/b", &own),
            &peer("istio-system/a", &format!("mtls: {{mode: {mesh}}}")),
        ]);
        let details = "bookinfo app=details";
        let calls = [(details, 80), (details, 81), ("bookinfo app=other", 80), ("shop app=details", 80)];
        for (level, (workload, port)) in calls.into_iter().enumerate() {
            let expected = levels[level..].iter().find_map(|level| level.1).unwrap_or(MtlsMode::Permissive);
            assert_eq!(applied(&compiled, workload).mtls(Some(port)).mode, expected, "{levels:?} {workload} {port}");
        }
    }
}

#[test]
fn the_oldest_peer_authentication_of_a_level_wins_and_the_other_is_told() {
    let of_version = "selector: {matchLabels: {version: v1}}";
    for (older, newer, kind) in [
        ("selector: {}", "selector: {}", Kind::Conflicted),
        (OF_DETAILS, OF_DETAILS, Kind::Conflicted),
        (OF_DETAILS, of_version, Kind::NotEnforced),
    ] {
        let [newer, older] =
            [("bookinfo/a", newer, 2025), ("bookinfo/b", older, 2024)].map(|(name, selector, year)| {
                let text = peer(name, &format!("{selector}, mtls: {{mode: STRICT}}"));
                with_metadata(&text, &format!("creationTimestamp: {year}-01-01T00:00:00Z"))
            });
        let compiled = compiled(&[&newer, &older]);
        assert_eq!(applied(&compiled, "bookinfo app=details").mtls(None).origin, Some("bookinfo/b"));
        assert_eq!(finding_fields(&compiled), [(kind, "spec.selector")]);
        assert_eq!(compiled.findings[0].file, "00.yaml");
    }
}

#[test]
fn a_service_or_an_entry_stands_for_the_target_ports_of_its_workloads() {
    let service = DETAILS.replace("9080}", "80, targetPort: 8080}, {name: tcp, port: 81, targetPort: web}");
    let entry = "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: vm, namespace: bookinfo}\nspec: \
        {hosts: [vm.test], resolution: STATIC, workloadSelector: {labels: {app: details}}, ports: [{name: a, number: 90}]}";
    let of_service = policy("bookinfo/service", "targetRefs: [{kind: Service, name: details}]");
    let of_entry = policy("bookinfo/entry", "targetRef: {group: networking.istio.io, kind: ServiceEntry, name: vm}");
    let mut cluster = Cluster::new("east", &[&service, entry, &of_service, &of_entry], &["a"]);
    assert_eq!(names(&cluster.compile(), "bookinfo app=details", None), "service", "any port may have the name");
    cluster.workloads[0].ports.insert("web".into(), 8081);
    let compiled = cluster.compile();
    assert_eq!(applied(&compiled, "bookinfo app=details").special_ports(), [90, 8080, 8081].into());
    let on = |port| names(&compiled, "bookinfo app=details", Some(port));
    assert_eq!([80, 90, 8080, 8081].map(on), ["", "entry", "service", "service"]);
    assert_eq!(names(&compiled, "bookinfo app=other", Some(8080)), "");
}

#[test]
fn a_gateway_stands_for_its_own_proxies_or_on_hosts_for_the_shared_ingress() {
    let target = |kind, name| format!("targetRefs: [{{group: gateway.networking.k8s.io, kind: {kind}, name: {name}}}]");
    let (gateway, class) = (target("Gateway", "edge"), target("GatewayClass", "istio"));
    let policies = [("shop/own", &gateway), ("istio-system/class", &class), ("bank/a", &gateway), ("bank/b", &class)];
    let policies = policies.map(|(name, spec)| policy(name, spec)).join("---\n");
    let mut cluster = Cluster::new("east", &[GATEWAY, &policies], &[]);
    let label = "gateway.networking.k8s.io/gateway-name=edge";
    let proxies = ["isthmus-system istio=ingressgateway", &format!("shop {label}"), &format!("bank {label}")];
    assert_eq!(proxies.map(|proxy| names(&cluster.compile(), proxy, None)), ["class own", "", ""]);
    cluster.move_to_api_server("00.yaml");
    let compiled = cluster.compile();
    assert_eq!(proxies.map(|proxy| names(&compiled, proxy, None)), ["", "class own", ""]);
    assert_eq!(
        finding_fields(&compiled),
        [Kind::NoGateway, Kind::NotEnforced].map(|kind| (kind, "spec.targetRefs[0]"))
    );
}

#[test]
fn a_workload_that_cannot_enforce_a_policy_is_reported() {
    let mut cluster = Cluster::new("east", &[&policy("istio-system/a", OF_DETAILS), &policy("shop/b", "")], &["a"]);
    for (state, text) in [(SidecarState::Older, "details-0 are of an older"), (SidecarState::Absent, "has a sidecar")] {
        let before = cluster.compile_next(Compilation::default());
        cluster.workloads[0].sidecar = state;
        let [finding] = cluster.compile_next(before).compiled.findings.try_into().unwrap();
        assert!(finding.kind == Kind::NotEnforced && finding.reason.contains(text), "{finding}");
    }
}

#[test]
fn settings_reach_proxies_with_the_policies_and_not_in_resources_that_older_ones_read() {
    let config = mesh_config(
        "trustDomain: corp.example, trustDomainAliases: [old-td], pathNormalization: {normalization: MERGE_SLASHES}, \
         extensionProviders: [{name: opa, envoyExtAuthzGrpc: {service: opa.shop.svc.cluster.local, port: 9191}}]",
    );
    let compiled = compiled(&[&config, &policy("shop/a", "action: CUSTOM, provider: {name: opa}, rules: [{}]")]);
    let settings = applied(&compiled, "shop app=a").settings().clone();
    assert_eq!(settings.trust_domain_aliases, ["corp.example", "old-td"]);
    assert!(settings.authorizers.contains_key("opa") && settings.normalization != Default::default());
    assert_eq!(compiled.findings, []);
    let telemetry = serde_json::to_string(&**compiled.resources.get("telemetry/*").unwrap()).unwrap();
    assert!(!telemetry.contains("trustDomain") && !telemetry.contains("ExtAuthz"), "{telemetry}");
}

#[test]
fn the_http_proxy_for_keys_travels_with_the_policies_and_no_dump_has_its_password() {
    let compiled = compiled(&[&mesh_config("jwksProxy: {httpsProxy: 'http://ann:hidden@proxy.test', noProxy: .test}")]);
    assert_eq!(applied(&compiled, "shop app=a").settings().jwks_proxy.as_ref().unwrap().no_proxy, ".test");
    let dump = isthmus_mesh::model::without_secrets(serde_json::json!(Vec::from_iter(compiled.resources.values())));
    assert!(!format!("{compiled:?} {dump}").contains("hidden"));
}

#[test]
fn analyze_reports_policies_that_do_less_than_they_seem_to() {
    let of_ratings = OF_DETAILS.replace("details", "ratings");
    let dry_run = |text: String, value| with_metadata(&text, &format!("annotations: {{istio.io/dry-run: '{value}'}}"));
    for (text, expected) in [
        (policy("bookinfo/a", OF_DETAILS), "warning [NoEndpoints IST0127]"),
        (policy("bookinfo/a", "rules: [{to: [{operation: {notPaths: [admin]}}]}]"), "a path begins with /"),
        (policy("istio-ingress/a", "selector: {matchLabels: {istio: ingressgateway}}"), "move it to isthmus-system"),
        (policy("bookinfo/a", "targetRef: {kind: Service, name: ratins}"), "error [ServiceNotFound IST0101]"),
        (policy("bookinfo/a", "targetRef: {kind: Deployment, name: a}"), "error [Invalid IST0106]"),
        (policy("bookinfo/a", "action: CUSTOM, provider: {name: opa}, rules: [{}]"), "warning [ProviderNotFound]"),
        (dry_run(policy("bookinfo/a", ""), "yes"), "error [Invalid IST0125]"),
        (dry_run(peer("bookinfo/a", ""), "true"), "this one is enforced"),
        (peer("istio-system/a", &of_ratings), "ignored in the root namespace"),
        (peer("bookinfo/a", "portLevelMtls: {80: {}}"), "requires a selector"),
        (peer("bookinfo/a", &format!("{of_ratings}, portLevelMtls: {{http: {{}}}}")), "`http` is not a port"),
    ] {
        let messages: Vec<_> = analyzed(&[APPLICATION, &text]).messages.iter().map(ToString::to_string).collect();
        assert!(messages.len() == 1 && messages[0].contains(expected), "{text}{messages:#?}");
    }
}
