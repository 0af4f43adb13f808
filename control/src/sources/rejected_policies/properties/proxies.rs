//! Decides from the compiled resources whether any sort of proxy lets a call pass. The call is one that every check refuses:
//! it has no identity and an invalid token, authorizers and scripts deny it, and the rate limits are used up.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_config::compile::{self, Compiled, Files, Inputs, LocalCluster};
use isthmus_mesh::{
    model::{
        ClientTlsMode, Resource, Service, SidecarScope, Sidecars,
        filter::{Action, Direction, Filter, Filters},
        security::{Applied, MtlsMode},
    },
    request::{
        authorization::{self, Engine, TrustDomains},
        route::{RequestHead, Source},
    },
    statement::{Consumers, Content, GatewayAddresses},
};

type Labels = BTreeMap<String, String>;

const PORT: Option<u16> = Some(80);

#[derive(Clone, Copy)]
pub(super) enum Call {
    /// `GET /admin`, at a proxy with this label.
    Request {
        namespace: &'static str,
        label: (&'static str, &'static str),
    },
    /// Plain TCP to `cart`.
    Connection,
    UnknownHost,
    HiddenService,
    UnverifiedServer,
    Import,
    FromAnyCluster,
    WithoutCertificate,
}

impl Call {
    pub(super) const CART: Self = Self::Request { namespace: "shop", label: ("app", "cart") };
}

pub(super) fn compile(files: Files) -> Compiled {
    let local_cluster = LocalCluster {
        mesh: "mesh.local".parse().unwrap(),
        cluster: "east".parse().unwrap(),
        region: "east".into(),
        zones: vec![],
        nodes: BTreeMap::new(),
        gateways: vec![],
        advertised_gateways: GatewayAddresses::udp_and_tcp(vec![]),
        federation_member: None,
        roots: vec![],
        revocation_lists: vec![],
        commit: String::new(),
        mesh_config: Default::default(),
        istio: None,
    };
    compile::compile(&Inputs {
        local_cluster: &local_cluster,
        files: &Arc::new(files),
        workloads: &Default::default(),
        remote_clusters: &BTreeMap::new(),
        address_indexes: &Default::default(),
        now_ms: 0,
        operators: &[],
        first_seen_ms: &BTreeMap::new(),
        exports_first_seen_ms: &BTreeMap::new(),
        pins: &BTreeMap::new(),
    })
}

/// Returns a proxy that the call passes.
pub(super) fn passes(compiled: &Compiled, call: Call) -> Option<&'static str> {
    let cart = Labels::from([("app".into(), "cart".into())]);
    let scope = scope(compiled, &cart);
    let service = service(compiled);
    let is_open = match call {
        Call::Request { namespace, label } => {
            return request(compiled, namespace, &[(label.0.into(), label.1.into())].into());
        }
        Call::Connection => {
            passes_policies(compiled, "shop", &cart, None)
                && !scope.ingress.iter().any(|port| port.tls.verifies_clients())
        }
        Call::UnknownHost => !scope.registry_only,
        Call::HiddenService => !scope.registry_only || scope.imports_service(&service.name, PORT),
        Call::UnverifiedServer => {
            // The settings of TLS travel beside the service.
            let routing = compiled.resources.values().find_map(|resource| match &**resource {
                Resource::CallerRouting(routing) => routing.complete.as_deref(),
                _ => None,
            });
            let Some(routing) = routing else { return Some("every proxy") };
            let of_gateways = routing.subsets.values().find_map(|subset| subset.policy.as_deref());
            of_gateways.unwrap_or(&routing.policy).tls.as_ref().is_none_or(|tls| tls.mode != ClientTlsMode::Simple)
        }
        Call::Import => {
            compiled.contents.values().any(|one| matches!(&**one, Content::ImportRules(rules) if !rules.strict))
        }
        Call::FromAnyCluster => service.exported == Some(Consumers::All),
        Call::WithoutCertificate => compiled.resources.values().any(|resource| match &**resource {
            Resource::Ingress(gateway) => gateway.servers.iter().any(|server| !server.tls.verifies_clients()),
            _ => false,
        }),
    };
    is_open.then_some("every proxy")
}

fn request(compiled: &Compiled, namespace: &str, labels: &Labels) -> Option<&'static str> {
    let headers: &Vec<(String, String)> = &vec![];
    let source = Source { namespace, labels };
    let head =
        RequestHead { scheme: "http", method: "GET", authority: "cart", target: "/admin", port: 80, headers, source };
    if !passes_policies(compiled, namespace, labels, Some(&head)) {
        return None;
    }
    let direction = if labels.contains_key("istio") { Direction::Ingress } else { Direction::Inbound };
    let stops = |filter: &Filter| {
        let refuses = match &filter.action {
            Action::Respond(response) => response.status == 403,
            Action::Authorize(_) | Action::Limit(_) => true,
            action => action.sources().any(|code| code.starts_with("function envoy_on_request(")),
        };
        let is_selected = filter.labels.iter().all(|(name, value)| labels.get(name) == Some(value));
        refuses && is_selected && filter.directions.contains(&direction) && filter.conditions.is_empty()
    };
    let mut open = BTreeMap::from([("a proxy", true)]);
    for key in [None, Some(namespace)].map(Filters::key) {
        let Some(Resource::Filters(all)) = compiled.resources.get(&*key).map(AsRef::as_ref) else { continue };
        for (proxy, is_stopped) in
            [("a proxy", all.current().any(stops)), ("a node proxy", all.for_shared_process().into_iter().any(stops))]
        {
            *open.entry(proxy).or_insert(true) &= !is_stopped;
        }
    }
    open.into_iter().find_map(|(proxy, is_open)| is_open.then_some(proxy))
}

fn passes_policies(compiled: &Compiled, namespace: &str, labels: &Labels, http: Option<&RequestHead<'_>>) -> bool {
    let resources = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Security(security) => Some(&**security),
        _ => None,
    });
    let applied = Applied::new(resources, namespace, labels);
    let call = authorization::Call { port: 80, http, ..Default::default() };
    let admits = |stage: Applied<'_>| {
        let domains =
            TrustDomains { mesh: "mesh.local".parse().unwrap(), cluster: "east".parse().unwrap(), aliases: vec![] };
        let engine = Engine::new(stage.authorization(PORT), domains);
        engine.providers(&call).is_empty()
            && stage.jwt_rules(PORT).next().is_none()
            && engine.decide(&call).verdict.is_allowed()
    };
    applied.mtls(PORT).mode != MtlsMode::Strict
        && applied.stages(PORT).iter().all(|stage| admits(applied.of_stage(*stage)))
}

fn scope(compiled: &Compiled, labels: &Labels) -> SidecarScope {
    Sidecars::scope_of("shop", labels, |key| match &**compiled.resources.get(key)? {
        Resource::Sidecars(sidecars) => Some(sidecars.clone()),
        _ => None,
    })
}

fn service(compiled: &Compiled) -> &Service {
    let Resource::Service(service) = &*compiled.resources["service/shop/cart"] else { panic!() };
    service
}
