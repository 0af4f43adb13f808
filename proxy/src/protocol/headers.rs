//! Shows the head of a request to the decisions of `isthmus-mesh`, and changes headers as they say.

use std::{borrow::Cow, rc::Rc};

use isthmus_http::{Headers, RequestHead, Response, Target, Version};
use isthmus_mesh::{
    model::HeaderOperations,
    request::{
        claims::Claims,
        headers::{Formats, is_changeable},
        route::{self, Fields, Source},
    },
};

use crate::{
    snapshot::ServiceState,
    telemetry::{Record, head::authority},
    worker::Worker,
};

pub(crate) const REQUEST_ID: &str = "x-request-id";
/// The header in which an ingress names its client.
pub(crate) const EXTERNAL_ADDRESS: &str = "x-envoy-external-address";

/// Returns true if a request has passed Envoy, which sends the requests of many clients on one connection.
pub(crate) fn is_from_envoy(headers: &Headers) -> bool {
    headers.contains("x-envoy-attempt-count")
}

/// The head of a request as text.
pub(crate) struct HeadText<'a> {
    head: &'a RequestHead,
    target: Cow<'a, str>,
    claims: Option<&'a Claims>,
    service: Option<&'a ServiceState>,
}

impl<'a> HeadText<'a> {
    pub(crate) fn new(head: &'a RequestHead) -> Self {
        Self { head, target: String::from_utf8_lossy(head.target.path_and_query()), claims: None, service: None }
    }

    pub(crate) fn with_claims(self, claims: Option<&'a Claims>) -> Self {
        Self { claims, ..self }
    }

    /// Names the service whose routes will see the request.
    pub(crate) fn with_service(self, service: Option<&'a ServiceState>) -> Self {
        Self { service, ..self }
    }

    /// Returns the request of a client that connected to this port.
    pub(crate) fn at(&'a self, worker: &'a Worker, scheme: &'a str, port: u16) -> route::RequestHead<'a> {
        let (method, authority) = (self.head.method.as_str(), authority(self.head));
        route::RequestHead {
            scheme,
            method,
            authority,
            target: &self.target,
            port,
            headers: self,
            source: source(worker, self.service),
        }
    }
}

impl Fields for HeadText<'_> {
    fn claims(&self) -> Option<&Claims> {
        self.claims
    }

    fn value(&self, name: &str) -> Option<Cow<'_, str>> {
        let values = self.head.headers.iter().filter(|(own, _)| own.eq_ignore_ascii_case(name.as_bytes()));
        values.map(|(_, value)| String::from_utf8_lossy(value)).reduce(|all, next| all + "," + next)
    }

    fn each(&self, visit: &mut dyn FnMut(&str, &str)) {
        for (name, value) in self.head.headers.iter() {
            visit(&String::from_utf8_lossy(name), &String::from_utf8_lossy(value));
        }
    }
}

/// Returns the workload of this proxy, as the routes of a service see it. Routes without a service are those of an
/// ingress, which keeps the labels of its start.
pub(crate) fn source<'a>(worker: &'a Worker, service: Option<&'a ServiceState>) -> Source<'a> {
    let config = &worker.shared.config;
    Source { namespace: &config.namespace, labels: service.map_or(&config.labels, |service| &service.source_labels) }
}

/// Replaces the authority of a request, also if its target is a whole URL.
pub(crate) fn set_authority(head: &mut RequestHead, authority: &str) {
    head.headers.set("host", authority.replace(char::is_control, "").as_bytes());
    head.target = Target::new(head.target.path_and_query());
}

/// Gives a request of HTTP/1.0 the field `Host` if it has none. It goes on as HTTP/1.1, and servers must refuse that
/// without the field (RFC 9112, 3.2). `called` returns what the client has connected to.
#[inline]
pub(crate) fn add_missing_host(head: &mut Rc<RequestHead>, called: impl FnOnce() -> String) {
    if head.version == Version::Http10 && !head.headers.contains("host") {
        let host = head.target.authority().map_or_else(called, ToOwned::to_owned);
        Rc::make_mut(head).headers.append("Host", host.as_bytes());
    }
}

/// Changes the headers of a request. It keeps exactly one `host`.
pub(crate) fn change_request(head: &mut RequestHead, changes: &HeaderOperations, formats: &Formats, record: &Record) {
    change(&mut head.headers, changes, formats, record);
    let host = changes.add.get("host").or(changes.set.get("host"));
    if let Some(host) = host.and_then(|host| formats.value(host, record)) {
        set_authority(head, &host);
    }
}

/// Changes the headers of a response.
pub(crate) fn change_response(
    response: &mut Response,
    changes: &HeaderOperations,
    formats: &Formats,
    record: &mut Record,
) {
    if formats.needs_response_headers(changes) {
        record.details.response_headers = Some(Box::new(response.headers.clone()));
    }
    change(&mut response.headers, changes, formats, record);
}

fn change(headers: &mut Headers, changes: &HeaderOperations, formats: &Formats, record: &Record) {
    let is_allowed = |name: &str| name != "host" && is_changeable(name);
    for name in changes.remove.iter().filter(|name| is_allowed(name)) {
        headers.remove(name);
    }
    // If the new value is empty, the one that the sender chose is gone all the same.
    for name in changes.set.keys().filter(|name| is_allowed(name)) {
        headers.remove(name);
    }
    for (name, format) in changes.set.iter().chain(&changes.add).filter(|(name, _)| is_allowed(name)) {
        if let Some(value) = formats.value(format, record) {
            headers.append(name, value.as_bytes());
        }
    }
}
