//! Takes a response through the filters that its request has met.

use std::{
    rc::Rc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use isthmus_http::{Body, Response, body::Frame};
use isthmus_lua::Callback;
use isthmus_mesh::{
    model::filter::{Action, ReplyMapper},
    request::{
        filter::{format_reply, reply_mapper},
        rate_limit::quota_headers,
    },
};

use super::{ActiveFilters, applies, authentication::Authentication, decompression::Decompression};
use crate::{
    filters::scripts::{self, Selected},
    protocol::{
        headers::{REQUEST_ID, change_response},
        local_reply::final_status,
        mesh_headers::RESPONSE_FLAGS,
        response::Pending,
    },
    telemetry::Record,
};

/// The header in which scripts find the milliseconds that the next hop took to respond.
const SERVICE_TIME: &str = "x-envoy-upstream-service-time";

impl ActiveFilters<'_> {
    /// Runs all filters of the response. `is_local` is true if this proxy made the response itself.
    pub(crate) async fn on_response(
        &self,
        response: &mut Response,
        is_local: bool,
        record: &mut Record,
        began: Instant,
    ) {
        let is_refused = self.scripts.as_ref().is_some_and(|scripts| scripts.refuse_bad_body(response, record));
        let is_local = is_local || is_refused;
        self.change_response(response, is_local, record);
        if let Some(scripts) = &self.scripts {
            let pending = Pending::new(self.worker, record, began);
            let service_time = self.forwarded_at.filter(|_| !is_local).map(|at| at.elapsed());
            scripts.run(response, service_time).await;
            pending.answered();
            record.code = response.status.as_u16();
        }
        if let Some(compression) = &self.compression {
            compression.apply(response);
        }
    }

    fn change_response(&self, response: &mut Response, is_local: bool, record: &mut Record) {
        let formats = &self.chain.formats;
        for (name, value) in self.quota.iter().flat_map(|(style, bucket, grant)| quota_headers(style, *bucket, *grant))
        {
            // If a stricter limit behind this proxy has refused the request, the client needs the headers of that
            // limit.
            if is_local || response.status != 429 && !response.headers.contains(RESPONSE_FLAGS) {
                response.headers.set(name, value.as_bytes());
            }
        }
        for (name, value) in &self.additional {
            response.headers.append(name, value.as_bytes());
        }
        if let Some(authorization) = &self.authorization {
            authorization.change_response(&mut response.headers);
        }
        if let Some(id) = &self.request_id {
            response.headers.set(REQUEST_ID, id);
        }
        if let Some(rejection) = self.rejection {
            change_response(response, &rejection.headers, formats, record);
        }
        if is_local && let Some(mapper) = reply_mapper(&self.applicable, record.code, record.flag) {
            map_reply(mapper, response, record);
            change_response(response, &mapper.headers, formats, record);
        }
        for filter in &self.applicable {
            if let Action::ResponseHeaders(change) = &filter.action
                && applies(change, &response.headers)
            {
                change_response(response, &change.operations, formats, record);
            }
        }
    }
}

/// The scripts that see the response, and what the other ordered steps have left for later stages.
pub(super) struct ResponseScripts {
    pub(super) context: Rc<scripts::Context>,
    pub(super) selected: Vec<Selected>,
    pub(super) authentications: Vec<Authentication>,
    pub(super) decompression: Decompression,
    pub(super) is_at_ingress: bool,
}

impl ResponseScripts {
    /// Lets logs and metrics read the metadata of the scripts.
    pub(super) fn describe(&self, record: &mut Record) {
        record.details.script_metadata = Some(Rc::clone(&self.context.metadata));
    }

    /// Replaces the response to a request whose body could not be decompressed. The next hop saw only that the body broke
    /// off. Returns true if that is so.
    fn refuse_bad_body(&self, response: &mut Response, record: &mut Record) -> bool {
        let Some(refusal) = self.decompression.refusal(&self.context.request) else { return false };
        *response = refusal.response;
        record.code = response.status.as_u16();
        record.flag = None;
        record.details.failure = Some(refusal.details.as_str().into());
        true
    }

    async fn run(&self, response: &mut Response, service_time: Option<Duration>) {
        let is_read = self.selected.iter().any(|script| script.program.may_define(Callback::Response));
        let service_time = service_time.filter(|_| is_read && !response.headers.contains(SERVICE_TIME));
        let millis = service_time.map(|time| time.as_millis().to_string());
        if let Some(millis) = &millis {
            response.headers.append(SERVICE_TIME, millis.as_bytes());
        }
        for (index, script) in self.selected.iter().enumerate().rev() {
            self.decompression.on_response(index + 1, &self.context.request, response);
            let has_other_body = scripts::on_response(&self.context, script, response).await;
            // By this header the ingress would replace the script's page with its own text for the error.
            if has_other_body && self.is_at_ingress {
                response.headers.remove(RESPONSE_FLAGS);
            }
        }
        self.decompression.on_response(0, &self.context.request, response);
        // A client gets the same headers with and without scripts, unless a script has changed them.
        if millis.is_some_and(|millis| response.headers.text_of(SERVICE_TIME) == millis) {
            response.headers.remove(SERVICE_TIME);
        }
        if !self.selected.is_empty() {
            scripts::fit_framing(response, &self.context.request.method);
        }
    }
}

/// Changes the status and body of a response of the proxy. One for gRPC has neither.
fn map_reply(mapper: &ReplyMapper, response: &mut Response, record: &mut Record) {
    if record.protocol == "grpc" {
        return;
    }
    record.code = mapper.status.unwrap_or(record.code);
    response.status = final_status(record.code);
    if let Some(body) = &mapper.body {
        response.body = Body::from_bytes(body.clone().into());
    }
    if let Some((format, content_type)) = &mapper.format {
        let text = match response.body.poll_frame(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(Ok(Frame::Data(text)))) => text,
            _ => Default::default(),
        };
        response.body =
            Body::from_bytes(format_reply(format, String::from_utf8_lossy(&text).trim_end(), record).into());
        response.headers.set("content-type", content_type.as_bytes());
    }
}
