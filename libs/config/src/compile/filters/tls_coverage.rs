//! Reports the servers of Gateways on which `tls_params` have no effect, or leave no version of TLS.

use isthmus_mesh::{
    model::{
        filter::{Action, Filter, TlsOptions},
        ingress::{Termination, TlsVersion},
    },
    request::filter::selects_connection,
};

use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{located::Located, named::ISTIO_GATEWAY, workloads::selects},
        shared_sources::SharedSources,
    },
    resource::{
        Body,
        istio::gateway::{Server, ServerTlsSettings, TlsMode, TlsProtocol},
    },
};

/// Reports the first server with each fault. `namespace` is that of the object's filters, and `None` for all.
pub(super) fn report(
    located: &Located,
    namespace: Option<&str>,
    filters: &[Filter],
    sources: &SharedSources<'_>,
) -> Vec<Finding> {
    let mut unaffected = None;
    let mut contradicted = None;
    for filter in filters {
        let Action::Protocol { options, .. } = &filter.action else { continue };
        if options.tls == TlsOptions::default() {
            continue;
        }
        for gateway in sources.reader.all_of_kind(ISTIO_GATEWAY) {
            let Body::Gateway(spec) = &gateway.object.body else { continue };
            // The pods of a gateway are not known here, so the two selectors are compared.
            let shares_proxies = || {
                if filter.labels.is_empty() {
                    return namespace.is_none_or(|namespace| namespace == gateway.namespace());
                }
                selects(&filter.labels, &spec.selector) || selects(&spec.selector, &filter.labels)
            };
            for server in &spec.servers {
                let Some(tls) = server.tls_in_use() else { continue };
                let first = match tls.mode {
                    TlsMode::IstioMutual => &mut unaffected,
                    TlsMode::Simple | TlsMode::Mutual | TlsMode::OptionalMutual if contradicts(&options.tls, tls) => {
                        &mut contradicted
                    }
                    _ => continue,
                };
                if shares_proxies() && selects_server(filter, server) {
                    first.get_or_insert_with(|| format!("port {} of {}", server.port.number, gateway.describe()));
                }
            }
        }
    }
    let finding = |reason: String| located.finding(Kind::Unsupported, "spec", reason);
    let unaffected = unaffected.map(|server| {
        finding(format!(
            "tls_params have no effect on {server}, because ISTIO_MUTUAL has the TLS settings of the mesh; use the mode \
             MUTUAL, or match only other servers"
        ))
    });
    let contradicted = contradicted.map(|server| {
        finding(format!(
            "tls_params leave no version of TLS for {server}, so every handshake fails; set both versions in the patch, \
             or correct the Gateway"
        ))
    });
    // Contradicting versions have the same effect in Istio.
    unaffected.into_iter().chain(contradicted.map(Finding::advice)).collect()
}

fn contradicts(options: &TlsOptions, tls: &ServerTlsSettings) -> bool {
    let version = match (tls.min_protocol_version, tls.max_protocol_version) {
        (TlsProtocol::V13, _) => TlsVersion::Tls13,
        (_, TlsProtocol::V12) => TlsVersion::Tls12,
        _ => return false,
    };
    options.merged_into(&Termination { version: Some(version), ..Termination::default() }).is_none()
}

fn selects_server(filter: &Filter, server: &Server) -> bool {
    let port = server.port.number;
    // A patch may name the target port, which is 8443 for port 443 at the built-in gateways.
    let target_port = if port == 443 { 8443 } else { port };
    let mut names = server.hosts.iter().filter_map(|host| host.rsplit('/').next());
    names.any(|name| selects_connection(filter, &[port, target_port], name))
}
