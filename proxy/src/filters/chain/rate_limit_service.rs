//! Asks a user's rate limit service about a request, in Envoy's protocol (`envoy.service.ratelimit.v3`).

use std::{rc::Rc, time::Duration};

use isthmus_http::Headers;
use isthmus_mesh::{
    model::filter::{Bucket, Descriptor, GlobalLimit},
    request::{headers::is_changeable, rate_limit::Grant},
};
use prost::Message;

use crate::{
    clock::now,
    log_limit::LogLimit,
    routing::callout::request::{self, CONNECT_GRACE, GRPC, GRPC_PREFIX, grpc_message},
    worker::{Worker, guard_failures::Effect},
};

const PATH: &str = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";
const OVER_LIMIT: u32 = 2;

/// Returns the service's answer. `None` means that it gave none in time, which is logged once a minute.
pub(super) async fn ask(worker: &Rc<Worker>, limit: &GlobalLimit, descriptors: Vec<Descriptor>) -> Option<Answer> {
    static LOG_LIMIT: LogLimit = LogLimit::new();
    let GlobalLimit { host, port, domain, timeout, .. } = limit;
    let entries =
        |pairs: Descriptor| Entries { entries: pairs.into_iter().map(|(key, value)| Pair { key, value }).collect() };
    let question = Question { domain: domain.clone(), descriptors: descriptors.into_iter().map(entries).collect() };
    let calling = call(Rc::clone(worker), host.clone(), *port, question);
    // The call has a task of its own, so that it can finish connecting after this request has stopped waiting.
    let calling = isthmus_http::task::spawn(tokio::time::timeout(timeout.saturating_add(CONNECT_GRACE), calling));
    let answer = match tokio::time::timeout(*timeout, calling).await {
        Ok(Ok(Ok(answer))) => answer,
        _ => Err(format!("no answer within {timeout:?}")),
    };
    if let Err(reason) = &answer {
        let effect = if limit.fails_closed { Effect::Denies } else { Effect::Admits };
        worker.shared.guard_failures.record(format_args!("the rate limit service {host}:{port}"), effect);
        if LOG_LIMIT.allows(now()) {
            tracing::warn!(host, port, reason, "the rate limit service fails; requests follow failure_mode_deny");
        }
    }
    answer.ok()
}

async fn call(worker: Rc<Worker>, host: String, port: u16, question: Question) -> Result<Answer, String> {
    let body = grpc_message(&question.encode_to_vec());
    let request = || request::post(&host, port, PATH, GRPC, Headers::new(), &body);
    let (response, _guard) = request::send(&worker, &host, port, request).await?;
    let (fields, bytes) = request::read(response).await?;
    match (fields.text_of("grpc-status"), bytes.get(GRPC_PREFIX..)) {
        ("0", Some(message)) => Answer::decode(message).map_err(|error| error.to_string()),
        (status, _) => Err(format!("it responds with gRPC status {status:.8} {:.200}", fields.text_of("grpc-message"))),
    }
}

impl Answer {
    pub(super) fn is_over_limit(&self) -> bool {
        self.overall_code == OVER_LIMIT
    }

    /// Returns what is left of each limit.
    pub(super) fn quotas(&self) -> impl Iterator<Item = (Bucket, Grant)> {
        self.statuses.iter().filter_map(|status| {
            let requests = status.current_limit.as_ref()?.value;
            let reset = Duration::from_secs(status.until_reset.as_ref().map_or(0, |seconds| seconds.value.into()));
            let grant = Grant { tokens: (status.code != OVER_LIMIT).into(), remaining: status.remaining, reset };
            Some((Bucket { requests, period: reset, burst: requests }, grant))
        })
    }

    /// Returns the valid ones of the headers for the response.
    pub(super) fn headers(&self) -> impl Iterator<Item = (String, String)> {
        let headers =
            self.response_headers.iter().map(|header| (header.key.to_ascii_lowercase(), header.value.clone()));
        headers.filter(|(name, value)| is_changeable(name) && !value.contains(char::is_control))
    }
}

/// `RateLimitRequest`.
#[derive(Message)]
struct Question {
    #[prost(string, tag = "1")]
    domain: String,
    #[prost(message, repeated, tag = "2")]
    descriptors: Vec<Entries>,
}

/// `RateLimitDescriptor`.
#[derive(Message)]
struct Entries {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Pair>,
}

/// An entry of a descriptor, or a header.
#[derive(Message)]
struct Pair {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// `RateLimitResponse`.
#[derive(Message)]
pub(super) struct Answer {
    #[prost(uint32, tag = "1")]
    overall_code: u32,
    #[prost(message, repeated, tag = "2")]
    statuses: Vec<DescriptorStatus>,
    #[prost(message, repeated, tag = "3")]
    response_headers: Vec<Pair>,
}

#[derive(Message)]
struct DescriptorStatus {
    #[prost(uint32, tag = "1")]
    code: u32,
    #[prost(message, optional, tag = "2")]
    current_limit: Option<Number>,
    #[prost(uint32, tag = "3")]
    remaining: u32,
    #[prost(message, optional, tag = "4")]
    until_reset: Option<Number>,
}

/// The requests of a limit, or the seconds of a duration.
#[derive(Message)]
struct Number {
    #[prost(uint32, tag = "1")]
    value: u32,
}
