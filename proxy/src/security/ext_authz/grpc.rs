//! The gRPC protocol: `envoy.service.auth.v3.Authorization`.

use std::{net::SocketAddr, rc::Rc, time::SystemTime};

use isthmus_http::{Headers, Response};
use isthmus_mesh::{ext_authz::Authorizer, name::SpiffeId};
use prost::Message;

use super::{
    check::{Check, text},
    messages::{
        Address, AttributeContext, CheckRequest, CheckResponse, DeniedHttpResponse, HeaderValueOption, HttpRequest,
        OkHttpResponse, Peer, Request, SocketAddress,
    },
    transport::{MAX_RESPONSE, exchange},
    verdict::{Action, Changes, HeaderChange, Reply, Verdict},
};
use crate::{
    protocol::body::buffered::Start,
    routing::callout::request::{GRPC, GRPC_PREFIX, grpc_message, post},
    security::client::Call,
    worker::Worker,
};

const PATH: &str = "/envoy.service.auth.v3.Authorization/Check";
/// `grpc-timeout` has at most eight digits.
const MAX_TIMEOUT_MS: u128 = 99_999_999;

/// Asks about a request, or without one about a connection.
pub(super) async fn ask(
    worker: &Rc<Worker>,
    authorizer: &Authorizer,
    call: Call<'_>,
    check: Option<&Check<'_>>,
) -> Verdict {
    let own = call.client.identity.as_ref().map(|_| worker.shared.connector.identity().spiffe());
    let as_bytes = authorizer.body().is_some_and(|body| body.pack_as_bytes);
    let attributes = AttributeContext {
        source: Some(peer(call.client.proxied_address.or(call.client.address), call.client.identity.as_ref())),
        destination: Some(peer(Some(call.destination), own.as_ref())),
        request: check
            .map(|check| Request { time: Some(SystemTime::now().into()), http: Some(describe(check, as_bytes)) }),
        metadata_context: Some(()),
        route_metadata_context: check.map(drop),
    };
    let body = grpc_message(&CheckRequest { attributes: Some(attributes) }.encode_to_vec());
    let mut headers = Headers::new();
    headers.append("grpc-timeout", format!("{}m", authorizer.timeout().as_millis().min(MAX_TIMEOUT_MS)).as_bytes());
    let (host, port) = authorizer.address();
    let host = host.to_owned();
    let answer = exchange(worker, authorizer, move || post(&host, port, PATH, GRPC, headers.clone(), &body)).await;
    answer.and_then(verdict).unwrap_or_else(Verdict::failed)
}

fn peer(address: Option<SocketAddr>, identity: Option<&SpiffeId>) -> Peer {
    let socket =
        address.map(|at| SocketAddress { address: at.ip().to_canonical().to_string(), port: at.port().into() });
    Peer {
        address: socket.map(|socket| Address { socket_address: Some(socket) }),
        principal: identity.map(ToString::to_string).unwrap_or_default(),
    }
}

fn describe(check: &Check<'_>, as_bytes: bool) -> HttpRequest {
    let mut headers = check.headers();
    let (host, scheme) = (headers.remove("host").unwrap_or_default(), check.scheme().to_owned());
    let (method, path) = (check.head.method.to_string(), text(check.head.target.as_bytes()));
    let pseudo = [(":authority", &host), (":method", &method), (":path", &path), (":scheme", &scheme)];
    headers.extend(pseudo.map(|(name, value)| (name.to_owned(), value.clone())));
    let (bytes, size) = check.body.as_ref().map_or((&[][..], 0), |body| (&body.bytes[..], body.received as u64));
    let (body, raw_body) = if as_bytes { (String::new(), bytes.to_vec()) } else { (text(bytes), vec![]) };
    let (id, protocol) = (fastrand::u64(..).to_string(), check.head.version.as_str().into());
    HttpRequest { id, method, headers, path, host, scheme, size, protocol, body, raw_body }
}

fn verdict((response, Start { bytes, trailers }): (Response, Start)) -> Result<Verdict, String> {
    // Only the body of a denial is that long, and `failOpen` must not turn it into consent.
    if bytes.len() > MAX_RESPONSE {
        return Ok(Verdict::Denied(Reply::default()));
    }
    let fields = trailers.unwrap_or(response.headers);
    let (status, message) = (fields.text_of("grpc-status"), fields.text_of("grpc-message"));
    // An empty message allows, so one that is cut off must not be read.
    let Some(encoded) = bytes.get(GRPC_PREFIX..).filter(|encoded| status == "0" && grpc_message(encoded) == bytes)
    else {
        return Err(format!("it responds without a decision, with gRPC status {status:.8} {message:.200}"));
    };
    let answer = CheckResponse::decode(encoded).map_err(|error| error.to_string())?;
    Ok(match (answer.status.unwrap_or_default().code, answer.error_response) {
        (0, _) => Verdict::Allowed(changes(answer.ok_response.unwrap_or_default())),
        (_, Some(error)) => Verdict::Failed("it reports an error".into(), reply(error)),
        (_, None) => Verdict::Denied(reply(answer.denied_response.unwrap_or_default())),
    })
}

fn changes(ok: OkHttpResponse) -> Changes {
    let for_request = |option: &HeaderValueOption| match (option.append, option.append_action) {
        (Some(true), _) => Action::Extend,
        (None, 0) => Action::SetLine,
        _ => Action::Set,
    };
    let for_response = |option: &HeaderValueOption| match (option.append, option.append_action) {
        (Some(true), _) | (None, 0) => Action::Add,
        (None, 1) => Action::AddIfAbsent,
        (None, 3) => Action::SetIfPresent,
        _ => Action::Set,
    };
    Changes {
        headers: header_changes(ok.headers, for_request),
        removed_headers: ok.headers_to_remove,
        parameters: ok.query_parameters_to_set.into_iter().map(|pair| (pair.key, text(&pair.value))).collect(),
        removed_parameters: ok.query_parameters_to_remove,
        response_headers: header_changes(ok.response_headers_to_add, for_response),
    }
}

fn reply(denied: DeniedHttpResponse) -> Reply {
    let status = denied.status.and_then(|status| u16::try_from(status.code).ok()).filter(|status| *status != 0);
    Reply { status, headers: header_changes(denied.headers, |_| Action::Add), body: denied.body.into() }
}

fn header_changes(options: Vec<HeaderValueOption>, action: fn(&HeaderValueOption) -> Action) -> Vec<HeaderChange> {
    let change = |option: HeaderValueOption| {
        let (action, header) = (action(&option), option.header?);
        let value = if header.value.is_empty() { header.raw_value } else { header.value };
        Some(HeaderChange { name: header.key.to_ascii_lowercase(), value, action })
    };
    options.into_iter().filter_map(change).collect()
}
