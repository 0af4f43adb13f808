//! The labels of a series. Their text identifies it, so requests that differ only in a removed label count together.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    hash::{Hash, Hasher},
    sync::Arc,
};

use isthmus_mesh::escape;

use crate::telemetry::{
    family::Group,
    labels::{UNKNOWN, fingerprint},
    record::{Record, Reporter},
};

/// Values by name.
pub(super) type Labels<'a> = BTreeMap<&'a str, Cow<'a, str>>;

/// Returns the labels that Istio gives to a group of metrics.
pub(super) fn standard(record: &Record, group: Group) -> Labels<'_> {
    let mut labels: Labels<'_> = of_both_ends(record).into_iter().map(|(name, value)| (name, value.into())).collect();
    if group != Group::Messages {
        let policy = match (record.reporter, record.mutual_tls) {
            (Reporter::Source, _) => UNKNOWN,
            (Reporter::Destination, true) => "mutual_tls",
            (Reporter::Destination, false) => "none",
        };
        labels.insert("connection_security_policy", policy.into());
        labels.insert("request_protocol", record.protocol.into());
        labels.insert("response_flags", record.flag().into());
    }
    if group == Group::Request {
        labels.insert("grpc_response_status", grpc_status(record).into());
        labels.insert("response_code", record.code.to_string().into());
    }
    labels
}

fn of_both_ends(record: &Record) -> [(&str, &str); 20] {
    let (source, destination, service) = (&record.source, &record.destination, &record.destination_service);
    [
        ("destination_app", &destination.app),
        ("destination_canonical_revision", &destination.canonical_revision),
        ("destination_canonical_service", &destination.canonical_service),
        ("destination_cluster", &destination.cluster),
        ("destination_principal", &destination.principal),
        ("destination_service", &service.host),
        ("destination_service_name", &service.name),
        ("destination_service_namespace", &service.namespace),
        ("destination_version", &destination.version),
        ("destination_workload", &destination.workload),
        ("destination_workload_namespace", &destination.namespace),
        ("reporter", record.reporter.as_str()),
        ("source_app", &source.app),
        ("source_canonical_revision", &source.canonical_revision),
        ("source_canonical_service", &source.canonical_service),
        ("source_cluster", &source.cluster),
        ("source_principal", &source.principal),
        ("source_version", &source.version),
        ("source_workload", &source.workload),
        ("source_workload_namespace", &source.namespace),
    ]
}

/// A call that ends without a status has the one that its client assumes (gRPC, "HTTP to gRPC Status Code Mapping").
fn grpc_status(record: &Record) -> &'static str {
    match (record.protocol, record.grpc_status.as_str(), record.code) {
        ("grpc", "", 400) => "13",
        ("grpc", "", 401) => "16",
        ("grpc", "", 403) => "7",
        ("grpc", "", 404) => "12",
        ("grpc", "", 429 | 502..=504) => "14",
        ("grpc", "", _) => "2",
        (_, status, _) => status,
    }
}

/// Labels as `name="value",…`. To Prometheus an empty label is none, so those come last and are not compared.
#[derive(Clone, Debug)]
pub(super) struct LabelSet {
    pub(super) text: Arc<str>,
    compared: usize,
    hash: u64,
}

impl LabelSet {
    pub(super) fn new(labels: &Labels<'_>) -> Self {
        let mut text = String::with_capacity(1024);
        labels.iter().filter(|(_, value)| !value.is_empty()).for_each(|(name, value)| write(&mut text, name, value));
        let (compared, hash) = (text.len(), fingerprint(&text));
        labels.iter().filter(|(_, value)| value.is_empty()).for_each(|(name, value)| write(&mut text, name, value));
        Self { text: text.into(), compared, hash }
    }

    /// Returns the set that counts what is beyond the limit: one for each reporter.
    pub(super) fn other(mut labels: Labels<'_>) -> Self {
        labels.remove("grpc_response_status");
        labels.iter_mut().filter(|(name, _)| **name != "reporter").for_each(|(_, value)| *value = "other".into());
        Self::new(&labels)
    }
}

impl PartialEq for LabelSet {
    fn eq(&self, other: &Self) -> bool {
        self.text.get(..self.compared) == other.text.get(..other.compared)
    }
}

impl Eq for LabelSet {}

impl Hash for LabelSet {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

fn write(out: &mut String, name: &str, value: &str) {
    let separator = if out.is_empty() { "" } else { "," };
    let value: Cow<'_, str> = match value.bytes().any(|byte| matches!(byte, b'\\' | b'"' | b'\n' | 0)) {
        true => value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\0', "\u{fffd}").into(),
        false => value.into(),
    };
    out.extend([separator, name, "=\"", &escape::metrics(&value), "\""]);
}
