//! The labels of Istio's standard metrics. What peers and applications choose is bounded in length, and the number of label
//! sets by [`super::series`].

use std::sync::Arc;

use isthmus_core::{
    name::{HostScope, ServiceName, SpiffeId},
    request::response_flag::ResponseFlag,
};
use isthmus_wire::tunnel::Metadata;

use super::record::{Record, Reporter};

/// Bytes of a label that a peer chose. Names in Kubernetes have at most 253.
const MAX_LABEL: usize = 253;
/// The value of a label that is not known.
const UNKNOWN: &str = "unknown";
/// The value of labels beyond the limit of label sets.
const OTHER: &str = "other";

/// The labels of one end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PeerLabels {
    pub(super) workload: Box<str>,
    pub(super) namespace: Box<str>,
    pub(super) principal: Box<str>,
    pub(super) app: Box<str>,
    pub(super) version: Box<str>,
    pub(super) cluster: Box<str>,
    pub(super) canonical_service: Box<str>,
    pub(super) canonical_revision: Box<str>,
}

impl PeerLabels {
    pub(crate) fn new(metadata: Metadata, id: Option<&SpiffeId>) -> Self {
        let label = |text: String, missing: &str| -> Box<str> {
            let end = (0..=text.len().min(MAX_LABEL)).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
            if end == 0 { missing.into() } else { text.get(..end).unwrap_or_default().into() }
        };
        Self {
            workload: label(metadata.workload, UNKNOWN),
            namespace: label(metadata.namespace, UNKNOWN),
            principal: id.map_or_else(|| UNKNOWN.into(), |id| id.to_string().into()),
            app: label(metadata.app, UNKNOWN),
            version: label(metadata.version, UNKNOWN),
            cluster: label(metadata.cluster, UNKNOWN),
            canonical_service: label(metadata.canonical_service, UNKNOWN),
            canonical_revision: label(metadata.canonical_revision, "latest"),
        }
    }

    /// Returns the labels of all peers beyond the limit of label sets.
    fn other() -> Self {
        let other = || OTHER.into();
        Self {
            workload: other(),
            namespace: other(),
            principal: other(),
            app: other(),
            version: other(),
            cluster: other(),
            canonical_service: other(),
            canonical_revision: other(),
        }
    }

    /// Returns the SPIFFE ID, or an empty text if it is not known.
    pub(crate) fn principal(&self) -> &str {
        if &*self.principal == UNKNOWN { "" } else { &self.principal }
    }

    /// Returns the name of the cluster, or an empty text if it is not known.
    pub(crate) fn cluster(&self) -> &str {
        if &*self.cluster == UNKNOWN { "" } else { &self.cluster }
    }
}

impl Default for PeerLabels {
    fn default() -> Self {
        Self::new(Metadata::default(), None)
    }
}

/// The labels of the requested service.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct DestinationService {
    pub(crate) host: Arc<str>,
    name: Arc<str>,
    namespace: Arc<str>,
}

impl DestinationService {
    /// Returns the labels of a service that was called by a name of this scope.
    pub(crate) fn service(service: &ServiceName, scope: HostScope) -> Self {
        let host = match scope {
            HostScope::ClusterSet => service.clusterset_host(),
            HostScope::Cluster => service.cluster_host(),
        };
        Self { host: host.into(), name: service.name().into(), namespace: service.namespace().into() }
    }

    /// Returns the labels of a destination outside the mesh, named as in Istio.
    pub(crate) fn passthrough() -> Self {
        let name: Arc<str> = "PassthroughCluster".into();
        Self { host: Arc::clone(&name), name, namespace: UNKNOWN.into() }
    }

    fn other() -> Self {
        Self { host: OTHER.into(), name: OTHER.into(), namespace: OTHER.into() }
    }
}

/// The label `grpc_response_status`: a status of gRPC, `unknown` for any other text, or nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct GrpcStatus(u8);

const GRPC_STATUSES: [&str; 19] =
    ["", "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16", UNKNOWN];

impl GrpcStatus {
    /// Reads the field `grpc-status`. An empty text is none.
    pub(crate) fn parse(text: &str) -> Self {
        let found = GRPC_STATUSES.iter().position(|status| *status == text).unwrap_or(GRPC_STATUSES.len() - 1);
        Self(u8::try_from(found).unwrap_or_default())
    }

    pub(crate) fn as_str(self) -> &'static str {
        GRPC_STATUSES.get(usize::from(self.0)).copied().unwrap_or_default()
    }
}

/// The labels of a request or connection.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct LabelSet {
    pub(super) reporter: Reporter,
    mutual_tls: bool,
    protocol: &'static str,
    pub(super) flag: &'static str,
    code: u16,
    grpc_status: GrpcStatus,
    source: Arc<PeerLabels>,
    destination: Arc<PeerLabels>,
    service: Arc<DestinationService>,
}

impl LabelSet {
    pub(super) fn new(record: &Record) -> Self {
        Self {
            reporter: record.reporter,
            // As in Istio, the client's side does not know whether the connection was secured.
            mutual_tls: record.mutual_tls && record.reporter == Reporter::Destination,
            protocol: record.protocol,
            flag: record.flag.map_or("-", ResponseFlag::as_str),
            code: record.code,
            grpc_status: record.grpc_status,
            source: Arc::clone(&record.source),
            destination: Arc::clone(&record.destination),
            service: Arc::clone(&record.destination_service),
        }
    }

    /// Returns the label set of everything beyond the limit, for each reporter one.
    pub(super) fn other(reporter: Reporter) -> Self {
        let peer = Arc::new(PeerLabels::other());
        Self {
            reporter,
            mutual_tls: false,
            protocol: OTHER,
            flag: OTHER,
            code: 0,
            grpc_status: GrpcStatus::default(),
            source: Arc::clone(&peer),
            destination: peer,
            service: Arc::new(DestinationService::other()),
        }
    }

    /// Writes the labels by name, as `name="value",…`. Those of connections have no response code and no gRPC status.
    pub(super) fn write(&self, out: &mut String, of_requests: bool) {
        let (source, destination, service) = (&self.source, &self.destination, &self.service);
        let policy = match (self.reporter, self.mutual_tls) {
            _ if self.protocol == OTHER => OTHER,
            (Reporter::Source, _) => UNKNOWN,
            (Reporter::Destination, true) => "mutual_tls",
            (Reporter::Destination, false) => "none",
        };
        let code = self.code.to_string();
        let mut write = |name: &str, value: &str| {
            out.extend([name, "=\""]);
            write_escaped(out, value);
            out.push_str("\",");
        };
        write("connection_security_policy", policy);
        write("destination_app", &destination.app);
        write("destination_canonical_revision", &destination.canonical_revision);
        write("destination_canonical_service", &destination.canonical_service);
        write("destination_cluster", &destination.cluster);
        write("destination_principal", &destination.principal);
        write("destination_service", &service.host);
        write("destination_service_name", &service.name);
        write("destination_service_namespace", &service.namespace);
        write("destination_version", &destination.version);
        write("destination_workload", &destination.workload);
        write("destination_workload_namespace", &destination.namespace);
        if of_requests {
            write("grpc_response_status", self.grpc_status.as_str());
        }
        write("reporter", self.reporter.as_str());
        write("request_protocol", self.protocol);
        if of_requests {
            write("response_code", if self.protocol == OTHER { OTHER } else { &code });
        }
        write("response_flags", self.flag);
        write("source_app", &source.app);
        write("source_canonical_revision", &source.canonical_revision);
        write("source_canonical_service", &source.canonical_service);
        write("source_cluster", &source.cluster);
        write("source_principal", &source.principal);
        write("source_version", &source.version);
        write("source_workload", &source.workload);
        write("source_workload_namespace", &source.namespace);
        out.pop();
    }
}

/// Writes a label's value (Prometheus' text format, "Comments, help text, and type information").
fn write_escaped(out: &mut String, value: &str) {
    for part in value.split_inclusive(['\\', '"', '\n']) {
        let (text, escaped) = match part.as_bytes().last() {
            Some(b'\\') => (part.get(..part.len() - 1), "\\\\"),
            Some(b'"') => (part.get(..part.len() - 1), "\\\""),
            Some(b'\n') => (part.get(..part.len() - 1), "\\n"),
            _ => (Some(part), ""),
        };
        out.extend([text.unwrap_or_default(), escaped]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_choose_is_bounded_and_escaped() {
        let long = Metadata { version: "é".repeat(200), ..Metadata::default() };
        assert_eq!(PeerLabels::new(long, None).version.len(), 252);
        for (text, label) in
            [("0", "0"), ("16", "16"), ("", ""), ("17", UNKNOWN), ("13 id=7", UNKNOWN), ("00", UNKNOWN)]
        {
            assert_eq!(GrpcStatus::parse(text).as_str(), label);
        }
        let mut out = String::new();
        write_escaped(&mut out, "a\\b\"\nc");
        assert_eq!(out, "a\\\\b\\\"\\nc");
    }
}
