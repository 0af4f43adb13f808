//! Compiles one Gateway with the Secrets that it names, or one object with routes for Gateways.

mod binding;
mod claims;
mod conflicts;
pub(super) mod credentials;
pub mod gateway_api;
mod gateway_change;
mod host_index;
pub(super) mod kubernetes_ingress;
mod proxies;
mod server_hosts;
pub(super) mod server_tls;

use isthmus_mesh::model::{
    Resource,
    ingress::{Ingress, Server, ServerTls, Settings},
    is_default,
};

pub(super) use self::{conflicts::Conflicts, server_hosts::ServerHosts};
use self::{credentials::Secrets, server_tls::TlsCompiler};
use super::{
    attachments::Attachments,
    finding::Kind,
    inputs::{dependencies::Dependency, hosts::is_read_by_name, located::Located, named::ObjectId},
    shared_listener::Overruled,
    shared_sources::{SharedOutput, SharedSources},
};
use crate::resource::{Body, istio::gateway::GatewaySpec};

pub(super) fn compile_settings(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    output.resources.extend(settings(sources).map(Resource::IngressSettings));
}

/// Attaches a VirtualService or a route of the Gateway API to its Gateways.
pub(super) fn compile_route(
    sources: &SharedSources<'_>,
    located: &Located,
    server_hosts: &ServerHosts,
    output: &mut SharedOutput,
) {
    // Delegates and ServiceEntries are not looked up through the reader.
    if !is_read_by_name(&located.object) {
        sources.reader.note(Dependency::Shared);
    }
    match &located.object.body {
        Body::VirtualService(spec) => binding::compile(sources, located, spec, server_hosts, output),
        _ => gateway_api::compile_route(sources, located, output),
    }
}

/// Compiles a Gateway, or another object of the Gateway API that is no route.
pub(super) fn compile_gateway(
    sources: &SharedSources<'_>,
    located: &Located,
    attachments: &Attachments,
    overruled: &[Overruled],
    output: &mut SharedOutput,
) {
    let Body::Gateway(spec) = &located.object.body else {
        return gateway_api::compile(sources, located, attachments, overruled, output);
    };
    let metadata = &located.object.metadata;
    let ports: Vec<_> = spec.servers.iter().map(|server| server.port.number).collect();
    let ingress = Ingress {
        namespace: metadata.namespace.clone(),
        name: metadata.name.clone(),
        created_ms: metadata.created_ms.unwrap_or_default(),
        selector: spec.selector.clone(),
        servers: servers(located, spec, &Secrets::new(sources), output),
        services: proxies::target_ports(sources, located.namespace(), &spec.selector, &ports, |kind, reason| {
            output.findings.push(located.finding(kind, "spec.selector", reason));
        }),
        ..Ingress::default()
    };
    let ingress = attachments.complete(&ObjectId::of(located), ingress, sources.objects.named(), &mut output.findings);
    output.resources.push(Resource::Ingress(Box::new(ingress)));
}

fn has_wildcard_within_word(host: &str) -> bool {
    let (_, name) = server_hosts::split_host(host, "");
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

fn servers(located: &Located, spec: &GatewaySpec, secrets: &Secrets<'_>, output: &mut SharedOutput) -> Vec<Server> {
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
        servers.extend(tls.map(|tls| binding::server(index, server, tls)));
    }
    output.resources.extend(compiler.credentials.into_iter().map(|credential| Resource::Credential(credential.into())));
    servers
}
