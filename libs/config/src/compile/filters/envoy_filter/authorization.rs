//! Translates Envoy's filter `ext_authz` into an authorizer like those of CUSTOM policies, with Envoy's defaults.

use std::{num::NonZeroU16, time::Duration};

use isthmus_mesh::{
    ext_authz::{Authorizer, BodySettings, GrpcAuthorizer, HeaderNames, HttpAuthorizer},
    model::filter::{Action, ExternalAuthorization},
    request::headers::check,
};

use super::{
    clusters::Clusters,
    metadata,
    node::{Node, Translated},
    placement,
};

const DEFAULT_TIMEOUT: Duration = Duration::from_millis(200);
const STATUSES: [(&str, u16); 10] = [
    ("Forbidden", 403),
    ("BadRequest", 400),
    ("Unauthorized", 401),
    ("NotFound", 404),
    ("RequestTimeout", 408),
    ("TooManyRequests", 429),
    ("InternalServerError", 500),
    ("BadGateway", 502),
    ("ServiceUnavailable", 503),
    ("GatewayTimeout", 504),
];
/// The ends of the names of the filters that Istio puts before its checks of tokens, and of the first of those checks.
const BEFORE_POLICIES: [&str; 2] = ["metadata_exchange", "ext_authz"];
const FIRST_POLICIES: [&str; 2] = ["jwt_authn", "istio_authn"];

pub(super) fn translate(
    patch: &Node<'_>,
    name: String,
    config: &Node<'_>,
    clusters: &Clusters<'_>,
) -> Translated<Action> {
    config.ignore(&["stat_prefix", "charge_cluster_response_stats", "validate_mutations"]);
    config.get("transport_api_version").choice(&[("V3", ()), ("AUTO", ())])?;
    let precedes_policies = precedes_policies(patch)?;
    note_differences(config, precedes_policies)?;
    let authorizer = if config.get("grpc_service").is_absent() {
        Authorizer::Http(Box::new(http(config, clusters)?))
    } else {
        Authorizer::Grpc(grpc(config, clusters)?)
    };
    authorizer.validate().or_else(|reason| config.refuse(reason))?;
    let placement = placement::of(patch)?;
    let enabled_by = config.get("filter_enabled_metadata").optional(metadata::translate)?;
    Ok(Action::Authorize(Box::new(ExternalAuthorization {
        name,
        authorizer,
        precedes_policies,
        placement,
        enabled_by,
    })))
}

/// Returns true if Istio would put the filter before its checks of tokens.
fn precedes_policies(patch: &Node<'_>) -> Translated<bool> {
    let anchor = patch.at("match.listener.filter_chain.filter.sub_filter.name").text_or("")?;
    let is_among = |names: [&str; 2]| names.iter().any(|name| anchor.ends_with(name));
    Ok(match patch.at("patch.operation").text()?.as_str() {
        "INSERT_FIRST" => true,
        // Without an anchor, this operation inserts at the front.
        "INSERT_BEFORE" => anchor.is_empty() || is_among(BEFORE_POLICIES) || is_among(FIRST_POLICIES),
        "INSERT_AFTER" => is_among(BEFORE_POLICIES),
        _ => false,
    })
}

fn note_differences(config: &Node<'_>, precedes_policies: bool) -> Translated<()> {
    let certificate = config.get("include_peer_certificate");
    if certificate.flag_or(false)? {
        certificate.note(
            "the authorizer gets the client's principal, but not its certificate; let it read the header \
                          x-forwarded-client-cert",
        );
    }
    let namespaces = config.get("metadata_context_namespaces");
    if !namespaces.is_absent() {
        namespaces.note("the authorizer gets no metadata of other filters; let it read headers");
    }
    let routes_again = config.get("clear_route_cache");
    if routes_again.flag_or(false)? && !precedes_policies {
        routes_again.note("at this position the route is already chosen; insert the filter with INSERT_FIRST");
    }
    Ok(())
}

fn grpc(config: &Node<'_>, clusters: &Clusters<'_>) -> Translated<GrpcAuthorizer> {
    let service = config.get("grpc_service");
    let (host, port) = clusters.grpc_address(&service)?;
    Ok(GrpcAuthorizer {
        service: host,
        port: valid_port(port, &service)?,
        timeout: Some(service.get("timeout").optional(Node::duration)?.unwrap_or(DEFAULT_TIMEOUT)),
        fail_open: config.get("failure_mode_allow").flag_or(false)?,
        clear_route_cache: false,
        status_on_error: status_on_error(config)?,
        include_request_body_in_check: config.get("with_request_body").optional(body)?,
    })
}

fn http(config: &Node<'_>, clusters: &Clusters<'_>) -> Translated<HttpAuthorizer> {
    let service = config.get("http_service");
    let server = service.get("server_uri");
    // Envoy does not use the URI either: the cluster is the server, and the request keeps its host and path.
    server.ignore(&["uri"]);
    // Many published patches have this field here, where Istio drops it.
    let misplaced = server.get("failure_mode_allow");
    if !misplaced.is_absent() {
        misplaced.note("it has no effect here; move it beside http_service");
    }
    let (host, port) = clusters.address(&server.get("cluster"))?;
    let request = service.get("authorization_request");
    let response = service.get("authorization_response");
    Ok(HttpAuthorizer {
        service: host,
        port: valid_port(port, &server)?,
        timeout: Some(server.get("timeout").optional(Node::duration)?.unwrap_or(DEFAULT_TIMEOUT)),
        path_prefix: path_prefix(&service.get("path_prefix"))?,
        fail_open: config.get("failure_mode_allow").flag_or(false)?,
        clear_route_cache: false,
        status_on_error: status_on_error(config)?,
        include_headers_in_check: header_names(&request.get("allowed_headers"))?,
        include_request_headers_in_check: header_names(&config.get("allowed_headers"))?,
        include_additional_headers_in_check: request.get("headers_to_add").each(header)?.into_iter().collect(),
        include_request_body_in_check: config.get("with_request_body").optional(body)?,
        headers_to_upstream_on_allow: header_names(&response.get("allowed_upstream_headers"))?,
        headers_to_downstream_on_deny: header_names(&response.get("allowed_client_headers"))?,
        headers_to_downstream_on_allow: header_names(&response.get("allowed_client_headers_on_success"))?,
    })
}

fn valid_port(port: u16, written: &Node<'_>) -> Translated<NonZeroU16> {
    NonZeroU16::new(port).map_or_else(|| written.refuse("its port is 0; write the port of the authorizer"), Ok)
}

fn path_prefix(written: &Node<'_>) -> Translated<String> {
    let prefix = written.text_or("")?;
    if prefix.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(prefix);
    }
    written.refuse("it has a space or a character outside ASCII; percent-encode it")
}

fn status_on_error(config: &Node<'_>) -> Translated<u16> {
    let status = config.at("status_on_error.code");
    status.number().or_else(|_| status.choice(&STATUSES))
}

fn body(written: &Node<'_>) -> Translated<BodySettings> {
    Ok(BodySettings {
        max_request_bytes: written.get("max_request_bytes").number()?,
        allow_partial_message: written.get("allow_partial_message").flag_or(false)?,
        pack_as_bytes: written.get("pack_as_bytes").flag_or(false)?,
    })
}

fn header(written: &Node<'_>) -> Translated<(String, String)> {
    let name = written.get("key").text()?.to_ascii_lowercase();
    let value = written.get("value").text_or("")?;
    check(&name, &value).or_else(|reason| written.refuse(reason))?;
    Ok((name, value))
}

/// Translates a `ListStringMatcher`.
fn header_names(list: &Node<'_>) -> Translated<HeaderNames> {
    let names = list.get("patterns").each(|pattern| {
        // Names of headers are always compared without regard to case.
        pattern.ignore(&["ignore_case"]);
        for (kind, before, after) in [("exact", "", ""), ("prefix", "", "*"), ("suffix", "*", "")] {
            if let Some(name) = pattern.get(kind).optional(Node::text)?.filter(|name| !name.contains('*')) {
                return Ok([before, &name, after].concat());
            }
        }
        pattern.refuse("this pattern is not translated; write exact, prefix or suffix, without a wildcard")
    })?;
    HeaderNames::try_from(names).or_else(|reason| list.refuse(reason))
}
