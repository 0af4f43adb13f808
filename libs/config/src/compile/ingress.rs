//! Compiles Istio's Gateways, each with the VirtualServices that are bound to it and the Secrets that it names.

mod binding;
mod conflicts;
pub(super) mod credentials;
pub mod gateway_api;
pub(super) mod kubernetes_ingress;
mod proxies;
pub(super) mod server_tls;

use std::collections::BTreeMap;

use isthmus_core::model::{
    Resource,
    ingress::{Ingress, Server, ServerTls, Settings},
    is_default,
};

pub(super) use self::proxies::ServicesByNamespace;
use self::{binding::Binding, credentials::Secrets, server_tls::TlsCompiler};
use super::{
    finding::Kind,
    inputs::located::Located,
    shared_sources::{SharedOutput, SharedSources},
};
use crate::resource::{Body, istio::gateway::GatewaySpec};

pub(super) fn compile(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    output.resources.extend(settings(sources).map(Resource::IngressSettings));
    let gateways = sources.objects.shared().filter_map(|located| match &located.object.body {
        Body::Gateway(spec) => Some((name_of(located), (located, &**spec))),
        _ => None,
    });
    let gateways: BTreeMap<_, _> = gateways.collect();
    let mut bound = binding::by_gateway(sources.objects, |name| gateways.contains_key(name), &mut output.findings);
    conflicts::report(gateways.values().copied().collect(), sources.own_gateways(), &mut output.findings);
    let secrets = Secrets::new(sources);
    let mut services = ServicesByNamespace::default();
    for (name, (located, spec)) in gateways {
        let metadata = &located.object.metadata;
        let caller = proxies::namespace(spec, located.namespace(), sources.own_gateways());
        let bound = bound.remove(&name).unwrap_or_default();
        let mut binding = Binding::new(sources, (&name, located.namespace()), caller, bound, &mut output.findings);
        let ports: Vec<_> = spec.servers.iter().map(|server| server.port.number).collect();
        let ingress = Ingress {
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            created_ms: metadata.created_ms.unwrap_or_default(),
            selector: spec.selector.clone(),
            servers: servers(located, spec, &secrets, &mut binding, output),
            services: services.target_ports(sources, (located.namespace(), &spec.selector), &ports, |kind, reason| {
                output.findings.push(located.finding(kind, "spec.selector", reason));
            }),
            ..Ingress::default()
        };
        output.findings.extend(binding.findings(&name));
        output.resources.push(Resource::Ingress(Box::new(ingress)));
    }
}

fn name_of(gateway: &Located) -> String {
    format!("{}/{}", gateway.namespace(), gateway.object.metadata.name)
}

fn has_wildcard_within_word(host: &str) -> bool {
    let (_, name) = binding::split_host(host, "");
    name.strip_prefix('*').is_some_and(|rest| rest.starts_with(char::is_alphanumeric))
}

fn settings(sources: &SharedSources<'_>) -> Option<Settings> {
    let config = sources.mesh_config();
    let settings = Settings {
        topology: config.default_config.gateway_topology,
        normalization: config.path_normalization.normalization,
        termination_drain_duration: config.default_config.termination_drain_duration,
        istio_gateway_names: config.istio_gateway_names,
        ingress_identity: config.ingress_names.as_ref().map(|names| names.identity()),
    };
    Some(settings).filter(|settings| !is_default(settings))
}

fn servers(
    located: &Located,
    spec: &GatewaySpec,
    secrets: &Secrets<'_>,
    binding: &mut Binding<'_>,
    output: &mut SharedOutput,
) -> Vec<Server> {
    let namespace = located.namespace();
    let accounts = &proxies::own_accounts(spec, &secrets.own_gateways);
    let mut compiler = TlsCompiler { secrets, namespace, accounts, credentials: vec![], problems: vec![] };
    let mut servers = vec![];
    for (index, server) in spec.servers.iter().enumerate() {
        let mut report = |kind, field: &str, reason| {
            output.findings.push(located.finding(kind, format!("spec.servers[{index}].{field}"), reason));
        };
        if let Some((field, reason)) = server.unsupported() {
            report(Kind::Unsupported, field, reason.into());
            continue;
        }
        if let Some(index) = server.hosts.iter().position(|host| has_wildcard_within_word(host)) {
            let reason =
                "a wildcard ends at a dot or a hyphen, so this host gets no HTTP request; write *. or *- first";
            report(Kind::Unsupported, &format!("hosts[{index}]"), reason.into());
        }
        let tls = server.tls_in_use().map_or(Some(ServerTls::None), |tls| compiler.compile(tls));
        compiler.problems.drain(..).for_each(|(kind, field, reason)| report(kind, &format!("tls.{field}"), reason));
        if server.port.target_port.is_some() {
            let reason = "it has no effect, as in Istio; the Service of the gateway has the target port";
            report(Kind::Unsupported, "port.targetPort", reason.into());
        }
        if server.default_endpoint.is_some() {
            let reason = "it has no effect, as in Istio; a VirtualService has the destinations";
            report(Kind::Unsupported, "defaultEndpoint", reason.into());
        }
        servers.extend(tls.map(|tls| binding.server(server, tls)));
    }
    output.resources.extend(compiler.credentials.into_iter().map(|credential| Resource::Credential(credential.into())));
    servers
}
