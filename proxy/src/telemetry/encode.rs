//! Encodes spans and log records for collectors. Each OTLP entry is a whole export request; protobuf reads a sequence of
//! them as one request with all entries.

use std::time::Duration;

use isthmus_mesh::telemetry::provider::OtlpLogFormat;
use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, KeyValue, any_value},
    logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs},
    resource::v1::Resource,
    trace::v1::{self as otlp, ResourceSpans, ScopeSpans, Status, TracesData, span::SpanKind, status::StatusCode},
};
use prost::Message;

use super::{
    record::Record,
    span::{Span, Tags},
};

pub(super) fn otlp_span(span: Span) -> Vec<u8> {
    let encoded = otlp::Span {
        trace_id: span.id.trace.to_be_bytes().into(),
        span_id: span.id.span.to_be_bytes().into(),
        parent_span_id: span.parent.map(|parent| parent.to_be_bytes().into()).unwrap_or_default(),
        name: span.name,
        kind: if span.is_server { SpanKind::Server } else { SpanKind::Client }.into(),
        start_time_unix_nano: nanoseconds(span.start),
        end_time_unix_nano: nanoseconds(span.end),
        attributes: attributes(span.tags),
        status: span.error.map(|message| Status { message, code: StatusCode::Error.into() }),
        ..otlp::Span::default()
    };
    let scope_spans = vec![ScopeSpans { spans: vec![encoded], ..ScopeSpans::default() }];
    let spans = ResourceSpans { resource: Some(resource(span.resource)), scope_spans, ..ResourceSpans::default() };
    TracesData { resource_spans: vec![spans] }.encode_to_vec()
}

/// Returns an element of Zipkin's list of spans, with a comma before it.
pub(super) fn zipkin_span(mut span: Span) -> Vec<u8> {
    let service = span.resource.remove("service.name");
    span.tags.extend(span.resource.into_iter().chain(span.error.map(|reason| ("error".into(), reason))));
    let json = serde_json::json!({
        "traceId": format!("{:032x}", span.id.trace),
        "id": format!("{:016x}", span.id.span),
        "parentId": span.parent.map(|parent| format!("{parent:016x}")),
        "name": span.name,
        "kind": if span.is_server { "SERVER" } else { "CLIENT" },
        "timestamp": nanoseconds(span.start) / 1000,
        "duration": (nanoseconds(span.end.saturating_sub(span.start)) / 1000).max(1),
        "localEndpoint": { "serviceName": service },
        "tags": span.tags,
    });
    format!(",{json}").into_bytes()
}

pub(super) fn otlp_log(record: &Record, format: &OtlpLogFormat, workload: Tags) -> Vec<u8> {
    let id = record.details.trace.as_ref().map(|trace| trace.id);
    let encoded = LogRecord {
        time_unix_nano: nanoseconds(record.start_time()),
        body: Some(text(format.text.text(record))),
        attributes: attributes(format.labels.iter().map(|(name, template)| (name.clone(), template.text(record)))),
        trace_id: id.map(|id| id.trace.to_be_bytes().into()).unwrap_or_default(),
        span_id: id.map(|id| id.span.to_be_bytes().into()).unwrap_or_default(),
        ..LogRecord::default()
    };
    let scope_logs = vec![ScopeLogs { log_records: vec![encoded], ..ScopeLogs::default() }];
    let logs = ResourceLogs { resource: Some(resource(workload)), scope_logs, ..ResourceLogs::default() };
    LogsData { resource_logs: vec![logs] }.encode_to_vec()
}

fn resource(tags: Tags) -> Resource {
    Resource { attributes: attributes(tags), ..Resource::default() }
}

fn attributes(tags: impl IntoIterator<Item = (String, String)>) -> Vec<KeyValue> {
    tags.into_iter().map(|(key, value)| KeyValue { key, value: Some(text(value)), ..KeyValue::default() }).collect()
}

fn text(value: String) -> AnyValue {
    AnyValue { value: Some(any_value::Value::StringValue(value)) }
}

fn nanoseconds(time: Duration) -> u64 {
    time.as_nanos().try_into().unwrap_or(u64::MAX)
}
