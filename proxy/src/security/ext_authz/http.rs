//! The HTTP protocol: the authorizer gets the method, the path and some headers of a request, and allows it with 200.

use std::rc::Rc;

use bytes::Bytes;
use isthmus_http::{Body, Exchange, Headers, Request, RequestHead, Response, Target, Version};
use isthmus_mesh::{
    ext_authz::{Authorizer, HttpAuthorizer},
    request::headers::is_changeable,
    telemetry::format::Template,
};

use super::{
    check::{Check, PARTIAL_BODY, text},
    transport::{MAX_RESPONSE, exchange},
    verdict::{Action, Changes, HeaderChange, Reply, Verdict},
};
use crate::{telemetry::Record, worker::Worker};

/// Lists the headers that are removed from an allowed request.
const HEADERS_TO_REMOVE: &str = "x-envoy-auth-headers-to-remove";
/// Prefixes of the headers that set timeouts and retries. With them a client could make its check fail.
const ROUTER_HEADERS: [&str; 3] = ["x-envoy-upstream-", "x-envoy-retr", "x-envoy-max-retries"];

pub(super) async fn ask(
    worker: &Rc<Worker>,
    (authorizer, settings): (&Authorizer, &HttpAuthorizer),
    check: &Check<'_>,
    record: &Record,
) -> Verdict {
    let body = check.body.as_ref().map(|body| body.bytes.clone()).unwrap_or_default();
    let mut headers = configured_headers(settings, check, record);
    headers.set("x-envoy-internal", b"true");
    headers.set("x-envoy-expected-rq-timeout-ms", authorizer.timeout().as_millis().to_string().as_bytes());
    headers.set("content-length", body.len().to_string().as_bytes());
    let method = check.head.method.clone();
    let target = Target::new(&[settings.path_prefix.as_bytes(), check.head.target.as_bytes()].concat());
    let head =
        Rc::new(RequestHead { method, target, version: Version::Http11, scheme: None, headers, is_upgrade: false });
    let request =
        move || Request { head: Rc::clone(&head), body: Body::from_bytes(body.clone()), exchange: Exchange::default() };
    match exchange(worker, authorizer, request).await {
        Ok((response, start)) => verdict(settings, &response, start.bytes),
        Err(reason) => Verdict::failed(reason),
    }
}

fn configured_headers(settings: &HttpAuthorizer, check: &Check<'_>, record: &Record) -> Headers {
    let included = Some(&settings.include_request_headers_in_check).filter(|names| !names.is_empty());
    let included = included.unwrap_or(&settings.include_headers_in_check);
    let mut headers = Headers::new();
    for (name, value) in check.headers() {
        let is_wanted = ["host", "authorization", PARTIAL_BODY].contains(&name.as_str()) || included.contains(&name);
        if is_wanted && is_changeable(&name) && !ROUTER_HEADERS.iter().any(|prefix| name.starts_with(prefix)) {
            headers.append(&name, value.as_bytes());
        }
    }
    for (name, format) in &settings.include_additional_headers_in_check {
        let name = name.to_ascii_lowercase();
        let value = Template::try_from(format.clone()).map(|template| template.verbatim(record)).unwrap_or_default();
        headers.remove_spellings(&name);
        if is_changeable(&name) && !value.is_empty() {
            headers.append(&name, value.replace(char::is_control, " ").as_bytes());
        }
    }
    headers
}

fn verdict(settings: &HttpAuthorizer, Response { status, headers, .. }: &Response, mut body: Bytes) -> Verdict {
    let select = |action, is_wanted: &dyn Fn(&str) -> bool| {
        let all = headers.iter().map(|(name, value)| (text(name).to_ascii_lowercase(), value));
        let wanted = all.filter(|(name, _)| name != HEADERS_TO_REMOVE && is_wanted(name));
        wanted.map(|(name, value)| HeaderChange { name, value: value.into(), action }).collect()
    };
    match (status.as_u16(), headers.text_of("grpc-status")) {
        (200, "" | "0") => {
            let removed = headers.values_of(HEADERS_TO_REMOVE).flat_map(|names| names.split(|byte| *byte == b','));
            Verdict::Allowed(Changes {
                headers: select(Action::SetLine, &|name| settings.headers_to_upstream_on_allow.contains(name)),
                removed_headers: removed.map(text).collect(),
                response_headers: select(Action::Add, &|name| settings.headers_to_downstream_on_allow.contains(name)),
                ..Changes::default()
            })
        }
        // If the check has the content type of a gRPC client, proxies on its way report their errors with 200.
        (200, code) => Verdict::failed(format!("it responds with gRPC status {code:.8}")),
        (500.., _) => Verdict::failed(format!("it responds with {status}")),
        (status, _) => {
            let listed = &settings.headers_to_downstream_on_deny;
            let is_wanted = |name: &str| match name {
                "location" | "www-authenticate" => true,
                _ => listed.contains(name) || listed.is_empty() && name != "host",
            };
            body.truncate(MAX_RESPONSE);
            Verdict::Denied(Reply { status: Some(status), headers: select(Action::Add, &is_wanted), body })
        }
    }
}
