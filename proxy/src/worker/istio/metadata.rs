//! The headers by which Istio's proxies tell each other their labels for metrics: a pair of headers on requests between
//! sidecars, and `baggage` on a tunnel of HBONE. What a peer says here never counts for authorization.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_http::Headers;
use isthmus_mesh::{
    model::istio::Pod,
    name::{cluster_domain, unqualify_pod},
};
use isthmus_wire::{
    istio::{Struct, Value, value::Kind},
    tunnel::Metadata,
};
use prost::Message;

use crate::{config::Settings, telemetry::metadata::of_labels};

/// The header with the metadata, as a protobuf Struct in base64.
const METADATA: &str = "x-envoy-peer-metadata";
/// The header under whose value a peer caches that metadata.
const METADATA_ID: &str = "x-envoy-peer-metadata-id";
/// The header by which Istio's client names the span of the server. The server's sidecar removes it.
const DECORATOR: &str = "x-envoy-decorator-operation";
pub(crate) const BAGGAGE: &str = "baggage";
/// The longest value that is read, in bytes. Istio sends about one kilobyte.
const MAX_BYTES: usize = 8 * 1024;

/// The metadata of this workload, as Istio's proxies read it.
pub(crate) struct OwnMetadata {
    id: String,
    encoded: String,
    pub(crate) baggage: String,
}

impl OwnMetadata {
    /// `cluster` is Istio's name of this cluster.
    pub(crate) fn new(config: &Settings, cluster: &str) -> Self {
        let own = of_labels(config.workload(), &config.namespace, &config.labels);
        let Metadata { workload, namespace, canonical_service, .. } = &own;
        let revision = if own.canonical_revision.is_empty() { "latest" } else { &own.canonical_revision };
        let pod = unqualify_pod(&config.common.name, namespace).unwrap_or(&config.common.name);
        let labels = to_struct(&[
            ("app", &own.app),
            ("version", &own.version),
            ("service.istio.io/canonical-name", canonical_service),
            ("service.istio.io/canonical-revision", revision),
        ]);
        let mut all =
            to_struct(&[("NAME", pod), ("NAMESPACE", namespace), ("WORKLOAD_NAME", workload), ("CLUSTER_ID", cluster)]);
        all.fields.insert("LABELS".into(), Value { kind: Some(Kind::StructValue(labels)) });
        let role = if config.is_sidecar() { "sidecar" } else { "router" };
        Self {
            id: format!("{role}~{}~{pod}.{namespace}~{namespace}{}", config.common.address, cluster_domain::suffix()),
            encoded: STANDARD.encode(all.encode_to_vec()),
            baggage: format!(
                "k8s.cluster.name={cluster},k8s.namespace.name={namespace},k8s.deployment.name={workload},\
                 service.name={canonical_service},service.version={revision}"
            ),
        }
    }

    /// Returns the headers for a request to a sidecar, or for the response to a request that had them.
    pub(crate) fn headers(&self) -> [(&'static str, &[u8]); 2] {
        [(METADATA_ID, self.id.as_bytes()), (METADATA, self.encoded.as_bytes())]
    }
}

fn to_struct(texts: &[(&str, &str)]) -> Struct {
    let present = texts.iter().filter(|(_, text)| !text.is_empty());
    Struct { fields: present.map(|(name, text)| ((*name).to_owned(), Value::from(*text))).collect() }
}

/// Removes the headers that are not for the application, and returns the encoded metadata if there was any.
pub(crate) fn take(headers: &mut Headers) -> Option<Vec<u8>> {
    let encoded = headers.value_of(METADATA).map(<[u8]>::to_vec);
    let is_for_proxy =
        |name: &[u8]| [METADATA, METADATA_ID, DECORATOR].iter().any(|own| own.as_bytes().eq_ignore_ascii_case(name));
    headers.retain(|name, _| !is_for_proxy(name));
    encoded
}

/// Reads the value of `x-envoy-peer-metadata`. `None`: it is invalid or too long.
#[must_use]
pub fn decode(encoded: &[u8]) -> Option<Metadata> {
    if encoded.len() > MAX_BYTES {
        return None;
    }
    let mut all = Struct::decode(STANDARD.decode(encoded).ok()?.as_slice()).ok()?;
    let labels = match all.fields.remove("LABELS").and_then(|value| value.kind) {
        Some(Kind::StructValue(labels)) => texts(labels),
        _ => BTreeMap::new(),
    };
    let texts = texts(all);
    let text = |name| texts.get(name).map_or("", String::as_str);
    Some(Metadata {
        cluster: text("CLUSTER_ID").into(),
        ..of_labels(text("WORKLOAD_NAME"), text("NAMESPACE"), &labels)
    })
}

fn texts(all: Struct) -> BTreeMap<String, String> {
    let text = |(name, value): (String, Value)| match value.kind? {
        Kind::StringValue(text) => Some((name, text)),
        Kind::StructValue(_) => None,
    };
    all.fields.into_iter().filter_map(text).collect()
}

/// Reads the value of `baggage`. `None`: it names no workload, or is too long.
#[must_use]
pub fn from_baggage(baggage: &str) -> Option<Metadata> {
    if baggage.len() > MAX_BYTES {
        return None;
    }
    let mut metadata = Metadata::default();
    for (name, value) in baggage.split(',').filter_map(|member| member.split_once('=')) {
        let field = match name.trim() {
            "k8s.cluster.name" => &mut metadata.cluster,
            "k8s.namespace.name" => &mut metadata.namespace,
            "k8s.deployment.name" | "k8s.cronjob.name" | "k8s.job.name" | "k8s.pod.name" => &mut metadata.workload,
            "service.name" => &mut metadata.canonical_service,
            "service.version" => &mut metadata.canonical_revision,
            "app.name" => &mut metadata.app,
            "app.version" => &mut metadata.version,
            _ => continue,
        };
        value.trim().clone_into(field);
    }
    (!metadata.workload.is_empty()).then_some(metadata)
}

/// Returns the metadata of a pod of Istio's as control knows it. TCP connections have no other.
pub(crate) fn of_pod(pod: &Pod, cluster: String) -> Metadata {
    Metadata { cluster, ..of_labels(&pod.workload, &pod.account.namespace, &pod.labels) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::snapshot::tests::common;

    /// The Struct that the documentation describes, encoded by the protobuf library for Python.
    const GOLDEN: &str = include_str!("metadata.golden");

    fn own() -> OwnMetadata {
        let config = json!({"common": common(), "control": "c:1", "workload": "cart-v1", "namespace": "shop",
            "service_account": "cart", "labels": {"app": "cart", "version": "v1"}, "application": "127.0.0.1"});
        OwnMetadata::new(&serde_json::from_value(config).unwrap(), "Kubernetes")
    }

    #[test]
    fn the_headers_keep_their_form_and_are_read_back() {
        let own = own();
        // Protobuf leaves the order of a map's entries to the library.
        let parsed = |encoded: &str| Struct::decode(STANDARD.decode(encoded).unwrap().as_slice()).unwrap();
        assert_eq!(parsed(&own.encoded), parsed(GOLDEN.trim()));
        assert_eq!(own.id, "sidecar~127.0.0.1~curl.shop~shop.svc.cluster.local");
        let read = decode(GOLDEN.trim().as_bytes()).unwrap();
        let fields = [&read.workload, &read.namespace, &read.cluster, &read.app, &read.canonical_revision];
        assert_eq!(fields, ["cart-v1", "shop", "Kubernetes", "cart", "v1"]);
        let without_app = Metadata { app: String::new(), version: String::new(), ..read };
        assert_eq!(from_baggage(&own.baggage), Some(without_app));
    }

    #[test]
    fn invalid_and_oversized_metadata_is_removed_and_ignored() {
        for value in ["not base64".to_owned(), STANDARD.encode([0xff; 8]), GOLDEN.trim().repeat(100)] {
            let mut headers = Headers::new();
            headers.append("X-Envoy-Peer-Metadata", value.as_bytes());
            headers.append(METADATA_ID, b"a");
            assert_eq!(decode(&take(&mut headers).unwrap()), None);
            assert!(headers.is_empty());
        }
    }
}
