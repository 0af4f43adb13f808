//! Starts HAProxy for `protocols`. Unlike nginx, it forwards all four protocols as they arrive.
//!
//! It has the certificates, the cipher and the number of workers of the other proxies, and resumes no TLS sessions. It
//! writes its access log to standard output, as it does in a container.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result};

use super::{
    Deployment,
    chain::{self, Hop},
};
use crate::{
    access_logs::AccessLog,
    backend::Backend,
    case::{Role, WORKERS},
    certificates::NAME,
    link::MAX_SEGMENT,
    process::Process,
    rows::Way,
    traffic::Protocol,
    workspace::Workspace,
};

/// Starts the proxies of a way.
pub(super) fn deploy(way: Way, workspace: &Workspace, backend: &Backend) -> Result<Deployment> {
    chain::start(way, 6, backend, |hop| {
        let name = hop.name("haproxy");
        let directory = workspace.directory(&name)?;
        let path = directory.join("haproxy.cfg");
        let config = config(hop, workspace.certificates.directory());
        fs::write(&path, config).with_context(|| format!("cannot write {}", path.display()))?;
        let mut command = Command::new(&workspace.tools.haproxy);
        let process = Process::start(&name, &directory, command.arg("-db").arg("-f").arg(&path))?;
        let log = AccessLog(process.log().to_owned());
        Ok((process, log))
    })
}

fn config(hop: &Hop, certificates: &Path) -> String {
    let certificates = certificates.display();
    let listeners = Protocol::ALL.map(|protocol| listener(hop, protocol)).concat();
    format!(
        "global
  nbthread {WORKERS}
  maxconn 400
  log stdout format raw local0
  ca-base {certificates}
  crt-base {certificates}
  ssl-default-bind-options ssl-min-ver TLSv1.3 no-tls-tickets
  ssl-default-bind-ciphersuites TLS_AES_128_GCM_SHA256
  tune.ssl.cachesize 0
defaults
  log global
  timeout connect 10s
  timeout client 1h
  timeout server 1h
{listeners}"
    )
}

fn listener(hop: &Hop, protocol: Protocol) -> String {
    let Hop { role, address, next } = hop;
    let name = protocol.name();
    let port = protocol.port();
    let is_opaque = hop.is_opaque(protocol);
    let mode = if is_opaque { "mode tcp\n  option tcplog" } else { "mode http\n  option httplog\n  http-reuse always" };
    let http2 = if protocol.is_http2() && !is_opaque { "proto h2" } else { "" };
    let bind = match role {
        Role::ClientSidecar => String::new(),
        Role::ClientGateway | Role::ServerGateway => format!("mss {MAX_SEGMENT}"),
        Role::ServerSidecar => "ssl crt server-bundle.pem ca-file root.pem verify required".to_owned(),
    };
    let tls = format!("ssl crt client-bundle.pem ca-file root.pem verify required verifyhost {NAME} no-ssl-reuse");
    let server = if *role == Role::ClientSidecar { tls.as_str() } else { "" };
    format!(
        "listen {name}\n  {mode}\n  bind {address}:{port} {http2} {bind}\n  server next {next}:{port} {http2} {server}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::address;

    #[test]
    fn sidecars_parse_grpc_and_verify_each_other_and_the_gateway_does_neither() {
        let of = |role| listener(&Hop { role, address: address(6, 1), next: address(6, 2) }, Protocol::Grpc);
        for sidecar in [Role::ClientSidecar, Role::ServerSidecar].map(of) {
            assert_eq!(sidecar.matches("proto h2").count(), 2, "{sidecar}");
            assert_eq!(sidecar.matches("verify required").count(), 1, "{sidecar}");
        }
        let gateway = of(Role::ServerGateway);
        assert!(gateway.contains("mode tcp") && !gateway.contains("ssl") && !gateway.contains("h2"), "{gateway}");
    }
}
