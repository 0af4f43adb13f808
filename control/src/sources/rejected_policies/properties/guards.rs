//! One guard of each kind, at each place where it can stand.

use super::proxies::Call;

pub(super) const SURROUNDINGS: &str = "
{apiVersion: v1, kind: Service, spec: {selector: {app: cart}, ports: [{name: http, port: 80}]},
 metadata: {name: cart, namespace: shop, labels: {istio.io/use-waypoint: hub, istio.io/use-waypoint-namespace: infra}}}";

const SECURITY: &str = "security.istio.io/v1";
const NETWORKING: &str = "networking.istio.io/v1";
const EXTENSIONS: &str = "extensions.istio.io/v1alpha1";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const ISTHMUS: &str = "isthmus.dev/v1alpha1";
const SCRIPT: &str = "'function envoy_on_request(r) r:respond({}) end'";
const DENY: &str = "action: DENY\nrules:\n- to:\n  - operation:\n      paths: [/admin]";
const AT_CART: &str = "selector:\n  matchLabels: {app: cart}";
const AT_HUB: &str = "targetRefs:\n- group: gateway.networking.k8s.io\n  kind: Gateway\n  name: hub";

/// A guard, with a call that it stops.
pub(super) struct Case {
    pub(super) text: String,
    pub(super) call: Call,
    /// The objects that it needs in another file.
    pub(super) beside: String,
    /// A version of its file with which the call passes.
    pub(super) open: String,
}

impl Case {
    fn new(call: Call, text: String) -> Self {
        Self { text, call, beside: String::new(), open: String::new() }
    }
}

pub(super) fn cases() -> Vec<Case> {
    let ingress = Call::Request { namespace: "isthmus-system", label: ("istio", "ingressgateway") };
    let mut all = selecting("shop", AT_CART, Call::CART);
    all.extend(selecting("isthmus-system", "selector:\n  matchLabels: {istio: ingressgateway}", ingress));
    all.extend(with_targets());
    all.extend(of_connections());
    all.extend(of_clients());
    all.extend(grants());
    all
}

fn object(version: &str, kind: &str, name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let spec = spec.replace('\n', "\n  ");
    format!(
        "apiVersion: {version}\nkind: {kind}\nmetadata:\n  name: {name}\n  namespace: {namespace}\nspec:\n  {spec}\n"
    )
}

/// Returns the patches that insert a filter. `kind` is the end of its type.
fn inserting(kind: &str, settings: &str) -> String {
    let target = if kind.starts_with("network") { "NETWORK_FILTER" } else { "HTTP_FILTER" };
    format!(
        "configPatches:\n- applyTo: {target}\n  match:\n    context: ANY\n  patch:\n    operation: INSERT_FIRST\n    value:\n      \
         name: check\n      typed_config:\n        '@type': type.googleapis.com/envoy.extensions.filters.{kind}\n        {settings}"
    )
}

/// The guards of HTTP requests, with the fields that say where they apply.
fn selecting(namespace: &str, selection: &str, call: Call) -> Vec<Case> {
    let authorizer = "grpc_service: {envoy_grpc: {cluster_name: 'outbound|80||cart.shop.svc.cluster.local'}}";
    let mut guards = vec![
        (SECURITY, "AuthorizationPolicy", DENY.to_owned()),
        (SECURITY, "AuthorizationPolicy", "action: CUSTOM\nprovider:\n  name: referenced\nrules: [{}]".into()),
        (SECURITY, "RequestAuthentication", "jwtRules:\n- issuer: a\n  jwksUri: https://a.test/keys".into()),
        (EXTENSIONS, "TrafficExtension", format!("phase: AUTHN\nlua:\n  inlineCode: {SCRIPT}")),
        (EXTENSIONS, "TrafficExtension", "wasm:\n  url: oci://a\n  failStrategy: FAIL_CLOSE".into()),
        (EXTENSIONS, "WasmPlugin", "phase: AUTHN\nurl: oci://a".into()),
        (NETWORKING, "EnvoyFilter", inserting("http.ext_authz.v3.ExtAuthz", authorizer)),
        (NETWORKING, "EnvoyFilter", inserting("http.lua.v3.Lua", &format!("inlineCode: {SCRIPT}"))),
        (NETWORKING, "EnvoyFilter", inserting("http.rbac.v3.RBAC", "rules: {}")),
        (NETWORKING, "EnvoyFilter", inserting("http.wasm.v3.Wasm", "config: {}")),
        // The guard stands in an unknown field, beside a readable patch.
        (
            NETWORKING,
            "EnvoyFilter",
            inserting("http.grpc_web.v3.GrpcWeb", "\n")
                + &inserting("http.oauth2.v3.OAuth2", "").replace("configP", "moreP"),
        ),
    ];
    if selection != AT_HUB {
        guards.push((ISTHMUS, "RateLimit", "direction: Inbound\nrules:\n- name: all\n  requests: 1".into()));
    }
    let case = |(version, kind, spec)| {
        let selection = if kind == "EnvoyFilter" { of_workloads(selection) } else { selection.into() };
        Case::new(call, object(version, kind, &format!("{namespace}/guard"), &format!("{selection}\n{spec}")))
    };
    guards.into_iter().map(case).collect()
}

fn of_workloads(selection: &str) -> String {
    selection.replace("selector", "workloadSelector").replace("matchLabels", "labels")
}

/// The guards of a waypoint in another namespace, and that waypoint itself.
fn with_targets() -> Vec<Case> {
    let listener = "- name: mesh\n  port: 15008\n  protocol: HBONE\n  allowedRoutes:\n    namespaces:\n      from: All";
    let waypoint = object(
        GATEWAY_API,
        "Gateway",
        "infra/hub",
        &format!("gatewayClassName: istio-waypoint\nlisteners:\n{listener}"),
    );
    let guards = selecting("infra", AT_HUB, Call::CART).into_iter();
    let mut all: Vec<_> = guards.map(|case| Case { beside: waypoint.clone(), ..case }).collect();
    all.push(Case { beside: all[0].text.clone(), ..Case::new(Call::CART, waypoint) });
    all
}

fn of_connections() -> Vec<Case> {
    let workloads = of_workloads(AT_CART);
    let listener = "ingress:\n- port: {number: 80, protocol: TLS, name: a}\n  tls:\n    mode: MUTUAL\n    credentialName: referenced";
    let guards = [
        (SECURITY, "PeerAuthentication", format!("{AT_CART}\nmtls:\n  mode: STRICT")),
        (EXTENSIONS, "WasmPlugin", format!("{AT_CART}\ntype: NETWORK\nurl: oci://a")),
        (NETWORKING, "EnvoyFilter", format!("{workloads}\n{}", inserting("network.rbac.v3.RBAC", "rules: {}"))),
        (NETWORKING, "Sidecar", format!("{workloads}\n{listener}")),
    ];
    guards.map(|(version, kind, spec)| Case::new(Call::Connection, object(version, kind, "shop/guard", &spec))).into()
}

fn of_clients() -> Vec<Case> {
    let registry_only = "outboundTrafficPolicy:\n    mode: REGISTRY_ONLY";
    let config = object(
        "install.istio.io/v1alpha1",
        "IstioOperator",
        "istio-system/a",
        &format!("meshConfig:\n  {registry_only}"),
    );
    let scope =
        object(NETWORKING, "Sidecar", "shop/a", &format!("{}\negress:\n- hosts: [infra/*]", of_workloads(AT_CART)));
    let rule = "host: cart\ntrafficPolicy:\n  tls:\n    mode: SIMPLE\n    credentialName: referenced";
    let backend = "targetRefs:\n- group: ''\n  kind: Service\n  name: cart\nvalidation:\n  hostname: a.test\n  \
                   caCertificateRefs: [{group: '', kind: ConfigMap, name: referenced}]";
    vec![
        Case::new(Call::UnknownHost, object(NETWORKING, "Sidecar", "shop/a", registry_only)),
        Case::new(Call::UnknownHost, object(NETWORKING, "Sidecar", "istio-system/a", registry_only)),
        Case::new(Call::UnknownHost, config.clone()),
        Case { beside: config, ..Case::new(Call::HiddenService, scope) },
        Case::new(Call::UnverifiedServer, object(NETWORKING, "DestinationRule", "shop/a", rule)),
        Case::new(Call::UnverifiedServer, object(GATEWAY_API, "BackendTLSPolicy", "shop/a", backend)),
        Case::new(Call::Import, object(ISTHMUS, "MeshCluster", "default/east", "consent: strict")),
    ]
}

/// The objects that grant access to some callers.
fn grants() -> Vec<Case> {
    let export = object("multicluster.x-k8s.io/v1alpha1", "ServiceExport", "shop/cart", "consumers: [west]");
    let server = "servers:\n- port: {number: 443, name: a, protocol: HTTPS}\n  hosts: ['*']\n  tls:\n    mode: MUTUAL\n    \
                  credentialName: referenced";
    let gateway = object(NETWORKING, "Gateway", "shop/a", &format!("selector: {{istio: ingressgateway}}\n{server}"));
    vec![
        Case { open: export.replace("[west]", ""), ..Case::new(Call::FromAnyCluster, export) },
        Case { open: gateway.replace("MUTUAL", "SIMPLE"), ..Case::new(Call::WithoutCertificate, gateway) },
    ]
}
