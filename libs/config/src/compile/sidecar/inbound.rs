//! Compiles the `ingress` of a Sidecar, with the Secrets that it names.

use isthmus_mesh::{
    model::{InboundListener, Resource},
    statement::Protocol,
};

use crate::{
    compile::{
        finding::Kind,
        ingress::{credentials::Secrets, server_tls::TlsCompiler},
        inputs::{
            located::Located,
            protocol::{is_grpc_web_entry, protocol_of_entry},
        },
        shared_sources::SharedOutput,
    },
    resource::istio::sidecar::{IngressListenerSpec, SidecarSpec},
};

pub(super) fn listeners(
    located: &Located,
    spec: &SidecarSpec,
    secrets: &Secrets<'_>,
    output: &mut SharedOutput,
) -> Vec<InboundListener> {
    if !spec.ingress.is_empty() && spec.workload_selector.labels.is_empty() {
        let reason = "it has no effect without a workloadSelector, as in Istio; select the workloads with these ports";
        output.findings.push(located.finding(Kind::Invalid, "spec.ingress", reason.into()).advice());
        return vec![];
    }
    let namespace = located.namespace();
    let mut compiler = TlsCompiler { secrets, namespace, accounts: &[], credentials: vec![], problems: vec![] };
    let mut listeners = vec![];
    for (index, listener) in spec.ingress.iter().enumerate() {
        let tls = listener.tls.as_ref().and_then(|tls| compiler.compile(tls)).unwrap_or_default();
        for (kind, field, reason) in compiler.problems.drain(..) {
            output.findings.push(located.finding(kind, format!("spec.ingress[{index}].tls.{field}"), reason));
        }
        let (port, endpoint) = (listener.port.number, listener.endpoint());
        let grpc_web = is_grpc_web_entry(&listener.port);
        listeners.extend(protocol(listener).map(|protocol| InboundListener {
            port,
            protocol,
            grpc_web,
            endpoint,
            tls,
        }));
    }
    output.resources.extend(compiler.credentials.into_iter().map(|credential| Resource::Credential(credential.into())));
    listeners
}

/// Returns what the application gets, unless that is UDP.
fn protocol(listener: &IngressListenerSpec) -> Option<Protocol> {
    match listener.tls {
        Some(_) if listener.port.is_any(&["HTTPS"]) => Some(Protocol::Http),
        Some(_) => Some(Protocol::Tcp),
        None => protocol_of_entry(&listener.port),
    }
}
