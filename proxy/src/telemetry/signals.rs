//! What a worker does for access logs, spans and taps at the start and at the end of a request.

use std::{rc::Rc, sync::Arc};

use arc_swap::{ArcSwap, Cache};
use isthmus_http::{Headers, RequestHead};
use isthmus_mesh::telemetry::{effective::LogOutput, metrics::MetricOverrides, provider::Protocol, trace_context};

use super::{
    call_span::{CallSpan, TracedCall, remove_trace_headers},
    details::Workload,
    encode,
    outputs::{Outputs, Settings},
    record::{Record, Reporter},
    sampling::Trace,
    span,
    tap::Taps,
};

type CachedSettings = Cache<Arc<ArcSwap<[Settings; 2]>>, Arc<[Settings; 2]>>;

/// A worker's access to the outputs.
pub(crate) struct Signals {
    settings: CachedSettings,
    workload: Arc<Workload>,
    taps: Arc<Taps>,
    /// The buffer in which each line is formatted.
    line: String,
}

fn current(settings: &mut CachedSettings, reporter: Reporter) -> &Settings {
    let [client, server] = &**settings.load();
    if reporter == Reporter::Source { client } else { server }
}

impl Signals {
    pub(crate) fn new(outputs: &Outputs) -> Self {
        let (workload, taps) = (Arc::clone(&outputs.workload), Arc::clone(&outputs.taps));
        Self { settings: Cache::new(Arc::clone(&outputs.settings)), workload, taps, line: String::new() }
    }

    /// Returns the changes to the standard metrics. It is the same allocation until they change.
    pub(crate) fn metric_overrides(&mut self, reporter: Reporter) -> &Arc<MetricOverrides> {
        &current(&mut self.settings, reporter).metrics
    }

    pub(crate) fn needs_response_headers(&mut self, reporter: Reporter) -> bool {
        current(&mut self.settings, reporter).needs_response_headers
    }

    pub(crate) fn needs_request_end(&mut self, reporter: Reporter) -> bool {
        current(&mut self.settings, reporter).needs_request_end
    }

    /// Gives a request its ID and its trace headers. Returns its trace if it is sampled.
    pub(crate) fn start(&mut self, reporter: Reporter, head: &mut Rc<RequestHead>) -> Option<Rc<Trace>> {
        let settings = current(&mut self.settings, reporter);
        let headers = &mut Rc::make_mut(head).headers;
        if (settings.spans.is_some() || !settings.logs.is_empty()) && !headers.contains("x-request-id") {
            headers.append("x-request-id", &trace_context::request_id(fastrand::u128(..)));
        }
        let trace = settings.spans.as_ref().and_then(|output| Trace::start(output, headers));
        if settings.removes_trace_headers {
            remove_trace_headers(headers);
        }
        trace
    }

    /// Gives the call of a script its trace headers. `record` is that of its request. Returns its span if it is sampled.
    pub(crate) fn start_call(
        &mut self,
        record: &Record,
        call: &TracedCall<'_>,
        headers: &mut Headers,
    ) -> Option<CallSpan> {
        let settings = current(&mut self.settings, record.reporter);
        let resource = || span::resource(record, &self.workload);
        let span = CallSpan::start(settings.spans.as_ref()?, record.details.trace.as_deref(), call, headers, resource);
        if settings.removes_trace_headers {
            remove_trace_headers(headers);
        }
        span
    }

    /// Reports a request or connection that has ended.
    pub(crate) fn write(&mut self, record: &Record) {
        let logs = current(&mut self.settings, record.reporter).logs.iter();
        let logs = logs.filter(|(_, scope, _)| scope.as_ref().is_none_or(|scope| scope.includes(record)));
        for (log, _, queue) in logs.filter(|(log, ..)| log.filter.as_ref().is_none_or(|filter| filter.is_true(record)))
        {
            match &log.output {
                LogOutput::File(_, format) => {
                    self.line.clear();
                    format.write(&mut self.line, record);
                    queue.push(self.line.as_bytes());
                }
                LogOutput::Otlp(_, name, format) => {
                    let mut resource = span::resource(record, &self.workload);
                    resource.insert("log_name".into(), name.clone());
                    queue.push(&encode::otlp_log(record, format, resource));
                }
            }
        }
        if let Some(trace) = &record.details.trace {
            let is_zipkin = trace.output.tracer.collector.protocol == Protocol::Zipkin;
            for span in span::spans(record, trace, &self.workload) {
                trace.output.queue.push(&if is_zipkin { encode::zipkin_span(span) } else { encode::otlp_span(span) });
            }
        }
        self.taps.offer(record);
    }
}
