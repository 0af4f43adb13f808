//! Translates the options of HTTP/1 and HTTP/2, and the limits of requests and connections.

use std::time::Duration;

use isthmus_mesh::model::{
    Http2Keepalive, StringMatch,
    filter::{Action, HttpOptions, ProtocolOptions, Underscores},
};

use super::{
    connections::timeout,
    node::{Node, Translated},
};

// Envoy allows more of each. These bound what one client can make a proxy hold.
const MAX_HEAD_KIB: u32 = 1024;
const MAX_FIELDS: u32 = 2000;
const MAX_STREAMS: u32 = 65_536;
const MAX_STREAM_WINDOW: u32 = 16 << 20;
const MAX_CONNECTION_WINDOW: u32 = 1 << 30;
const MAX_HEADER_TABLE: u32 = 65_536;
// The limits of a response's head, which are those of `isthmus_http::limits`.
const RESPONSE_HEAD_KIB: u32 = 96;
const RESPONSE_FIELDS: u32 = 400;
/// The window of a new connection (RFC 9113, 6.9.2).
const MIN_WINDOW: u32 = 65_535;
/// Envoy's lowest interval and timeout of pings.
const MIN_PING_TIME: Duration = Duration::from_millis(1);
/// Bytes of a name in DNS, with a port.
const MAX_HOST: usize = 259;
const UNDERSCORES: [(&str, Option<Underscores>); 3] =
    [("ALLOW", None), ("REJECT_REQUEST", Some(Underscores::Reject)), ("DROP_HEADER", Some(Underscores::Drop))];

/// Translates the options of an `HttpConnectionManager`. `None`: it sets none.
pub(super) fn translate(config: &Node<'_>, server_name: Option<StringMatch>) -> Translated<Option<Action>> {
    let common = config.get("common_http_protocol_options");
    let http1 = config.get("http_protocol_options");
    let http2 = config.get("http2_protocol_options");
    accept_defaults(config)?;
    let http = HttpOptions {
        max_head_bytes: limit(&config.get("max_request_headers_kb"), 1, MAX_HEAD_KIB)?.map(|kib| kib * 1024),
        max_head_fields: limit(&common.get("max_headers_count"), 1, MAX_FIELDS)?,
        underscores: common.get("headers_with_underscores_action").choice(&UNDERSCORES)?,
        // Protobuf cannot tell `false` from a missing field here, so it undoes no earlier patch.
        strips_host_dot: config.get("strip_trailing_host_dot").flag_or(false)?.then_some(true),
        strips_host_port: config.get("strip_any_host_port").optional(|it| it.flag_or(false))?,
        head_timeout: timeout(&config.get("request_headers_timeout"))?,
        request_timeout: timeout(&config.get("request_timeout"))?,
        max_connection_duration: timeout(&common.get("max_connection_duration"))?,
        max_requests: common.get("max_requests_per_connection").optional(Node::number)?,
        accepts_http10: http1.get("accept_http_10").optional(|it| it.flag_or(true))?,
        http10_host: host(&http1.get("default_host_for_http_10"))?,
        capitalizes_names: http1.get("header_key_format").optional(capitalizes_names)?,
        max_streams: limit(&http2.get("max_concurrent_streams"), 1, MAX_STREAMS)?,
        stream_window: limit(&http2.get("initial_stream_window_size"), MIN_WINDOW, MAX_STREAM_WINDOW)?,
        connection_window: limit(&http2.get("initial_connection_window_size"), MIN_WINDOW, MAX_CONNECTION_WINDOW)?,
        header_table_size: limit(&http2.get("hpack_table_size"), 0, MAX_HEADER_TABLE)?,
        pings: http2.get("connection_keepalive").optional(pings)?,
    };
    if http == HttpOptions::default() {
        return Ok(None);
    }
    Ok(Some(Action::Protocol {
        server_name,
        options: Box::new(ProtocolOptions { http, ..ProtocolOptions::default() }),
    }))
}

/// Accepts the fields that ask for what the proxy does anyway.
fn accept_defaults(config: &Node<'_>) -> Translated<()> {
    for (path, default) in [
        ("codec_type", "AUTO"),
        ("proxy_100_continue", "true"),
        ("http_protocol_options.enable_trailers", "true"),
        ("http_protocol_options.allow_absolute_url", "true"),
        ("http_protocol_options.allow_chunked_length", "false"),
    ] {
        config.at(path).choice(&[(default, ())])?;
    }
    let extended_connect = config.at("http2_protocol_options.allow_connect");
    if extended_connect.flag_or(false)? {
        extended_connect.note_superfluous("the proxy offers no WebSockets over HTTP/2, so clients use HTTP/1.1");
    }
    let upgrades = config.get("upgrade_configs").each(|upgrade| {
        let protocol = upgrade.get("upgrade_type");
        if matches!(protocol.text()?.to_ascii_lowercase().as_str(), "connect" | "connect-udp" | "h2c") {
            return protocol.refuse("policies could not read what follows this upgrade; declare the port as TCP");
        }
        upgrade.get("enabled").choice(&[("true", ())])
    });
    upgrades.map(drop)
}

/// Accepts a patch that asks of clusters only that they keep the client's version, letter case and trailers, or that they read
/// larger heads. The proxy does that anyway, and Envoy needs such a patch beside the one for the listener.
pub(super) fn accept_for_cluster(patch: &Node<'_>) -> Translated<()> {
    let cluster = patch.at("patch.value");
    let all = cluster.get("typed_extension_protocol_options").entries()?;
    if all.is_empty() && cluster.get("common_http_protocol_options").is_absent() {
        return cluster.untranslatable("MERGE on CLUSTER");
    }
    accept_response_limits(&cluster)?;
    for (_, options) in &all {
        let http1 = options.at("use_downstream_protocol_config.http_protocol_options");
        if options.typed()?.0 != "HttpProtocolOptions" || capitalizes_names(&http1.get("header_key_format"))? {
            return options.untranslatable("MERGE on CLUSTER");
        }
        http1.get("enable_trailers").choice(&[("true", ())])?;
        options.at("use_downstream_protocol_config.http2_protocol_options").refuse_unread()?;
        accept_response_limits(options)?;
    }
    cluster.refuse_unread()
}

fn accept_response_limits(options: &Node<'_>) -> Translated<()> {
    let common = options.get("common_http_protocol_options");
    limit(&common.get("max_response_headers_kb"), 1, RESPONSE_HEAD_KIB)?;
    limit(&common.get("max_headers_count"), 1, RESPONSE_FIELDS).map(drop)
}

/// Reads a number. One above `highest` is lowered with a note, because patches often write Envoy's maximum for "no limit".
fn limit(written: &Node<'_>, lowest: u32, highest: u32) -> Translated<Option<u32>> {
    written.optional(|written| {
        let number: u32 = written.number()?;
        if number < lowest {
            return written.refuse(format!("write at least {lowest}; Envoy needs that too"));
        }
        if number > highest {
            written.note(format!("the proxy uses its maximum of {highest} instead; write that"));
        }
        Ok(number.min(highest))
    })
}

fn host(written: &Node<'_>) -> Translated<Option<String>> {
    let host = written.text_or("")?;
    if host.len() > MAX_HOST || !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte)) {
        return written.refuse("write a name or an address, with or without a port");
    }
    Ok((!host.is_empty()).then_some(host))
}

/// Reads a `HeaderKeyFormat`. False means that names keep their letter case.
fn capitalizes_names(format: &Node<'_>) -> Translated<bool> {
    let formatter = format.get("stateful_formatter");
    if formatter.is_absent() {
        return Ok(!format.get("proper_case_words").is_absent());
    }
    let (kind, config) = formatter.get("typed_config").typed()?;
    if kind != "PreserveCaseFormatterConfig" {
        return formatter.untranslatable(&format!("the formatter {kind}"));
    }
    formatter.ignore(&["name"]);
    config.get("forward_reason_phrase").choice(&[("true", false)])
}

fn pings(keepalive: &Node<'_>) -> Translated<Http2Keepalive> {
    let time = |name| match timeout(&keepalive.get(name))? {
        Some(time) if time >= MIN_PING_TIME => Ok(time),
        _ => keepalive.get(name).refuse("write a time of at least 0.001s"),
    };
    Ok(Http2Keepalive { interval: time("interval")?, timeout: time("timeout")? })
}
