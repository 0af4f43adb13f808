//! Translates the `tls_params` of a filter chain, and the socket options of a listener that set TCP keepalive.

use std::time::Duration;

use isthmus_mesh::model::{
    TcpKeepalive,
    filter::{Action, ProtocolOptions, SIGNATURE_ALGORITHMS, TlsOptions},
    ingress::{CIPHER_SUITES, CURVES, TlsVersion},
};

use super::{
    matching,
    node::{Node, Translated},
};

const VERSIONS: [(&str, Option<TlsVersion>); 3] =
    [("TLS_AUTO", None), ("TLSv1_2", Some(TlsVersion::Tls12)), ("TLSv1_3", Some(TlsVersion::Tls13))];
// The levels and names of socket options in Linux.
const SO_KEEPALIVE: (u32, u32) = (1, 9);
const TCP_KEEPIDLE: (u32, u32) = (6, 4);
const TCP_KEEPINTVL: (u32, u32) = (6, 5);
const TCP_KEEPCNT: (u32, u32) = (6, 6);

/// Translates the `transport_socket` that a patch merges into a filter chain.
pub(super) fn tls(patch: &Node<'_>) -> Translated<Option<Action>> {
    let socket = patch.at("patch.value.transport_socket");
    // Istio merges only a socket that has the name of its own.
    socket.get("name").choice(&[("envoy.transport_sockets.tls", ())])?;
    let (kind, config) = socket.get("typed_config").typed()?;
    if kind != "DownstreamTlsContext" {
        return socket.untranslatable(&format!("the transport_socket {kind}"));
    }
    patch.at("match.listener.filter_chain.transport_protocol").choice(&[("tls", ())])?;
    let server_name = matching::server_name(&patch.get("match"))?;
    let parameters = config.at("common_tls_context.tls_params");
    let tls = TlsOptions {
        min_version: min_version(&parameters.get("tls_minimum_protocol_version"))?,
        max_version: parameters.get("tls_maximum_protocol_version").choice(&VERSIONS)?,
        cipher_suites: offered(&parameters.get("cipher_suites"), &CIPHER_SUITES)?,
        curves: offered(&parameters.get("ecdh_curves"), &CURVES)?,
        signature_algorithms: offered(&parameters.get("signature_algorithms"), &SIGNATURE_ALGORITHMS)?,
    };
    if tls.min_version == Some(TlsVersion::Tls13) && tls.max_version == Some(TlsVersion::Tls12) {
        return parameters.refuse("the minimum version is above the maximum, so no client could connect; remove one");
    }
    if tls == TlsOptions::default() {
        return Ok(None);
    }
    Ok(Some(Action::Protocol { server_name, options: Box::new(ProtocolOptions { tls, ..ProtocolOptions::default() }) }))
}

fn min_version(written: &Node<'_>) -> Translated<Option<TlsVersion>> {
    if written.is("TLSv1_0") || written.is("TLSv1_1") {
        written.note("versions before TLS 1.2 are not supported, so such clients are refused; write TLSv1_2");
        return Ok(Some(TlsVersion::Tls12));
    }
    written.choice(&VERSIONS)
}

/// Returns the names of a list that the proxy has, and notes the others.
fn offered(list: &Node<'_>, supported: &[(&str, u16)]) -> Translated<Vec<String>> {
    let supported: Vec<_> = supported.iter().map(|(name, _)| *name).collect();
    let items = list.each(Node::text)?;
    // BoringSSL joins names by colons, and writes those of equal preference as `[A|B]`.
    let names = items.iter().flat_map(|item| item.split([':', '[', '|', ']'])).filter(|name| !name.is_empty());
    let names: Vec<_> = names.map(usual_name).collect();
    if names.iter().any(|name| name.starts_with(['!', '-'])) {
        return list.refuse("exclusions are not translated; list only what the server may use");
    }
    let known: Vec<_> = supported.iter().filter(|name| names.contains(name)).map(ToString::to_string).collect();
    let unknown: Vec<_> = names.iter().copied().filter(|name| !supported.contains(name)).collect();
    if !unknown.is_empty() {
        let reason = format!("not offered: {}; choose of {}", unknown.join(", "), supported.join(", "));
        // An empty list would stand for all names.
        if known.is_empty() {
            return list.refuse(reason);
        }
        list.note(reason);
    }
    Ok(known)
}

fn usual_name(name: &str) -> &str {
    match name {
        "prime256v1" => "P-256",
        "secp384r1" => "P-384",
        "x25519" => "X25519",
        _ => name,
    }
}

/// Translates the `socket_options` of a listener. `None`: there are none.
pub(super) fn keepalive(list: &Node<'_>) -> Translated<Option<Action>> {
    let mut keepalive = TcpKeepalive::default();
    let read = list.each(|option| {
        // Accepted connections inherit the options, in whichever state the listener has got them.
        option.ignore(&["description", "state"]);
        let value = option.get("int_value").number_or(0)?;
        match ((option.get("level").number_or(0)?, option.get("name").number_or(0)?), value) {
            (SO_KEEPALIVE, 1..) => {}
            (TCP_KEEPIDLE, 1..=32_767) => keepalive.time = Some(Duration::from_secs(value.into())),
            (TCP_KEEPINTVL, 1..=32_767) => keepalive.interval = Some(Duration::from_secs(value.into())),
            (TCP_KEEPCNT, 1..=127) => keepalive.probes = Some(value),
            _ => {
                return option.refuse(
                    "only SO_KEEPALIVE of 1, TCP_KEEPIDLE and TCP_KEEPINTVL of 1 to 32767, and TCP_KEEPCNT of 1 to 127 \
                     are translated; remove this option",
                );
            }
        }
        Ok(())
    })?;
    let options = Box::new(ProtocolOptions { tcp_keepalive: Some(keepalive), ..ProtocolOptions::default() });
    Ok((!read.is_empty()).then_some(Action::Protocol { server_name: None, options }))
}
