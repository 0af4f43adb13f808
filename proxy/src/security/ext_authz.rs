//! Asks the authorizer of a CUSTOM policy, as Envoy's filter `ext_authz` does (`docs/security/external-authorization.md`).

mod buffer;
mod check;
mod grpc;
mod http;
mod messages;
mod transport;
mod verdict;

use std::rc::Rc;

use isthmus_http::{Request, Response};
use isthmus_mesh::{ext_authz::Authorizer, request::response_flag::ResponseFlag, telemetry::trace_context::request_id};

pub(crate) use self::verdict::{Allowed, ResponseHeaders};
use self::{check::Check, verdict::Verdict};
use super::{client::Call, denial::Denial};
use crate::{
    clock::now,
    log_limit::LogLimit,
    protocol::local_reply::local_reply,
    telemetry::{Record, head::Head},
    worker::{Worker, guard_failures::Effect},
};

const DENIED: &str = "ext_authz_denied";
const ERROR: &str = "ext_authz_error";

/// Checks a request, and changes it as the authorizer says.
pub(crate) async fn check_request(
    worker: &Rc<Worker>,
    authorizer: &Authorizer,
    call: Call<'_>,
    request: &mut Request,
    record: &Record,
) -> Result<Allowed, Box<Denial>> {
    let body = buffer::request_body(request, authorizer.body()).await.map_err(|(status, details)| {
        let text = status.canonical_reason().unwrap_or_default().as_bytes();
        let response = local_reply(&request.head, status.as_u16(), None, text);
        Denial { response, details: details.into(), flag: None }
    })?;
    if !request.head.headers.contains("x-request-id") {
        Rc::make_mut(&mut request.head).headers.append("x-request-id", &request_id(fastrand::u128(..)));
    }
    let check = Check { call, head: &request.head, body };
    let verdict = match authorizer {
        Authorizer::Grpc(_) => grpc::ask(worker, authorizer, call, Some(&check)).await,
        Authorizer::Http(settings) => {
            // Operators must show the normalised request, and the record has it as it arrived.
            let record = Record { head: Some(Head::new(&request.head)), ..record.clone() };
            http::ask(worker, (authorizer, settings), &check, &record).await
        }
    };
    match verdict {
        Verdict::Allowed(changes) => changes.apply(Rc::make_mut(&mut request.head)).map_err(|reason| {
            report_failure(worker, authorizer, &format!("it makes the request invalid: {reason}"), Effect::Denies);
            denial(local_reply(&request.head, 500, None, b""), "ext_authz_invalid")
        }),
        Verdict::Denied(reply) => Err(denial(reply.into_response(&request.head, 403), DENIED)),
        Verdict::Failed(reason, reply) => {
            report_failure(worker, authorizer, &reason, effect_of_failure(authorizer));
            let Some(status) = authorizer.status_on_error() else { return Ok(Allowed::default()) };
            Err(denial(reply.into_response(&request.head, status), ERROR))
        }
    }
}

/// Checks a TCP connection. As in Istio, an HTTP authorizer does not apply to it. The error is for the access log.
pub(crate) async fn check_connection(
    worker: &Rc<Worker>,
    authorizer: &Authorizer,
    call: Call<'_>,
) -> Result<(), String> {
    if matches!(authorizer, Authorizer::Http(_)) {
        return Ok(());
    }
    match grpc::ask(worker, authorizer, call, None).await {
        Verdict::Allowed(_) => Ok(()),
        Verdict::Denied(_) => Err(DENIED.into()),
        Verdict::Failed(reason, _) => {
            report_failure(worker, authorizer, &reason, effect_of_failure(authorizer));
            authorizer.status_on_error().map_or(Ok(()), |_| Err(ERROR.into()))
        }
    }
}

fn denial(response: Response, details: &str) -> Box<Denial> {
    Box::new(Denial { response, details: details.into(), flag: Some(ResponseFlag::UnauthorizedExternalService) })
}

fn effect_of_failure(authorizer: &Authorizer) -> Effect {
    if authorizer.status_on_error().is_some() { Effect::Denies } else { Effect::Admits }
}

/// Tells control of a failure, and logs at most one a minute.
fn report_failure(worker: &Worker, authorizer: &Authorizer, reason: &str, effect: Effect) {
    static LOG_LIMIT: LogLimit = LogLimit::new();
    let (host, port) = authorizer.address();
    worker.shared.guard_failures.record(format_args!("the authorizer {host}:{port}"), effect);
    if LOG_LIMIT.allows(now()) {
        let fail_open = effect == Effect::Admits;
        tracing::warn!(host, port, fail_open, reason, "the external authorizer fails");
    }
}
