//! The span of a call that a script makes, as a child of the span of its request.

use std::{rc::Rc, sync::Arc};

use isthmus_http::Headers;
use isthmus_mesh::telemetry::{
    provider::Protocol,
    trace_context::{self, Incoming},
};

use super::{
    encode,
    sampling::{SpanOutput, Trace},
    span::{Span, Tags},
};

/// A call as its span describes it.
pub(crate) struct TracedCall<'a> {
    pub(crate) cluster: &'a str,
    /// The headers of the request for which the call is made.
    pub(crate) request: &'a Headers,
    /// `None`: as the request.
    pub(crate) is_sampled: Option<bool>,
}

/// It is reported when it is dropped, because a call may be cancelled, or may outlive its request.
pub(crate) struct CallSpan {
    trace: Rc<Trace>,
    cluster: String,
    resource: Tags,
    /// The status of the response, or why there is none.
    outcome: Result<String, String>,
}

impl CallSpan {
    /// Gives the `headers` of a call their trace context. Returns the span if the call is sampled.
    pub(super) fn start(
        output: &Arc<SpanOutput>,
        parent: Option<&Trace>,
        call: &TracedCall<'_>,
        headers: &mut Headers,
        resource: impl FnOnce() -> Tags,
    ) -> Option<Self> {
        let Incoming { parent: of_request, mut formats, .. } = Incoming::read(|name| call.request.text_of(name));
        let parent_id = parent.map(|parent| parent.id).or(of_request)?;
        // Scripts often copy the trace headers of the request, which would name another parent.
        remove_trace_headers(headers);
        call.request.values_of("tracestate").for_each(|state| headers.append("tracestate", state));
        // Without context propagation, the request has no header whose format the call could take.
        formats.w3c |= of_request.is_none();
        formats.write(parent_id, call.is_sampled.unwrap_or(parent.is_some()), |name, value| headers.set(name, value));
        let trace = Trace::start(output, headers)?;
        let cluster = format!("{:.300}", call.cluster);
        Some(Self { trace, cluster, resource: resource(), outcome: Err("the call was cancelled".into()) })
    }

    pub(crate) fn finish(&mut self, outcome: Result<String, String>) {
        self.outcome = outcome;
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        let mut tags =
            Tags::from([("component".into(), "proxy".into()), ("upstream_cluster".into(), self.cluster.clone())]);
        let error = match &self.outcome {
            Ok(status) => {
                tags.insert("http.status_code".into(), status.clone());
                status.starts_with('5').then(|| format!("status {status}"))
            }
            Err(reason) => Some(reason.clone()),
        };
        let span = Span {
            id: self.trace.id,
            parent: self.trace.parent,
            name: format!("async {} egress", self.cluster),
            is_server: false,
            start: self.trace.start,
            end: self.trace.now(),
            error,
            resource: std::mem::take(&mut self.resource),
            tags,
        };
        let output = &self.trace.output;
        let is_zipkin = output.tracer.collector.protocol == Protocol::Zipkin;
        output.queue.push(&if is_zipkin { encode::zipkin_span(span) } else { encode::otlp_span(span) });
    }
}

pub(super) fn remove_trace_headers(headers: &mut Headers) {
    headers.retain(|name, _| !trace_context::HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own.as_bytes())));
}
