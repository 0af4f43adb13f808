//! Cuts what an export says down to what the API server of every importer accepts, and to a bounded size.
//!
//! The exporter does so before it publishes, and reports what is left out. Importers do the same with whatever another
//! cluster has published, so a faulty cluster cannot make their ServiceImports invalid, and all clusters merge alike.

use std::{
    collections::{BTreeMap, HashSet},
    net::IpAddr,
};

use isthmus_mesh::{
    clusterset_ip,
    mcs::{ExportedPod, IpFamily, MAX_EXPORTED_METADATA, PortProtocol, ServiceProperties},
};

use crate::compile::finding::join_names;

/// The most UDP and SCTP ports of one export. Every sidecar gets a list of the UDP ports, and each of them takes a
/// listener of the cluster proxy in every cluster.
pub(super) const MAX_OTHER_PORTS: usize = 256;
/// The longest name of a port, value of a label, and last part of a key in Kubernetes.
const MAX_NAME: usize = 63;
/// The longest prefix of a key in Kubernetes.
const MAX_PREFIX: usize = 253;
/// The longest timeout of an affinity in Kubernetes.
const MAX_AFFINITY_SECONDS: u32 = 86_400;

/// A part of an export that no ServiceImport gets.
pub(super) struct LeftOut {
    /// The field of the ServiceExport.
    pub(super) field: &'static str,
    pub(super) reason: String,
}

/// Enforces the limits. Values that only a file or a faulty cluster can have are corrected without a report.
pub(super) fn enforce(properties: &mut ServiceProperties) -> Vec<LeftOut> {
    let mut families = HashSet::new();
    properties.ip_families.retain(|family| families.insert(*family));
    if properties.ip_families.is_empty() {
        properties.ip_families.push(IpFamily::V4);
    }
    properties.affinity_seconds = properties.affinity_seconds.map(|seconds| seconds.clamp(1, MAX_AFFINITY_SECONDS));
    properties.internal_traffic_policy.take_if(|policy| !is_name(policy));
    properties.traffic_distribution.take_if(|distribution| !is_name(distribution));
    let mut left_out = Vec::from_iter(limit_ports(properties));
    left_out.extend(limit_metadata(properties));
    left_out.extend(remove_invalid(&mut properties.labels, "spec.exportedLabels", |key, value| {
        is_key(key) && (value.is_empty() || is_name(value))
    }));
    // Unlike in a label, Kubernetes allows capitals in the prefix of an annotation.
    left_out.extend(remove_invalid(&mut properties.annotations, "spec.exportedAnnotations", |key, _| {
        is_key(&key.to_ascii_lowercase())
    }));
    left_out
}

/// Leaves all TCP ports, because earlier releases export any number of them.
fn limit_ports(properties: &mut ServiceProperties) -> Option<LeftOut> {
    let mut others = 0;
    properties.ports.retain(|port| {
        others += usize::from(port.protocol != PortProtocol::Tcp);
        port.protocol == PortProtocol::Tcp || others <= MAX_OTHER_PORTS && port.port != 0
    });
    for port in &mut properties.ports {
        port.name = port.name.chars().take(MAX_NAME).collect();
        port.app_protocol.take_if(|protocol| !is_key(protocol));
        port.target_port.take_if(|target| *target == 0);
    }
    (others > MAX_OTHER_PORTS).then(|| LeftOut {
        field: "metadata.name",
        reason: format!(
            "its Service has {others} UDP and SCTP ports, and only the first {MAX_OTHER_PORTS} are exported; divide \
             the ports among several Services"
        ),
    })
}

fn limit_metadata(properties: &mut ServiceProperties) -> Option<LeftOut> {
    let entries = properties.labels.iter().chain(&properties.annotations);
    let size: usize = entries.map(|(key, value)| key.len() + value.len()).sum();
    if size <= MAX_EXPORTED_METADATA {
        return None;
    }
    properties.labels.clear();
    properties.annotations.clear();
    let reason = format!(
        "exportedLabels and exportedAnnotations have {size} bytes, so the ServiceImports get none of them; shorten them \
         to {MAX_EXPORTED_METADATA} bytes"
    );
    Some(LeftOut { field: "spec", reason })
}

/// The CRD of ServiceExport accepts any text, but one invalid entry makes the API server refuse the whole ServiceImport.
fn remove_invalid(
    entries: &mut BTreeMap<String, String>,
    field: &'static str,
    is_valid: impl Fn(&str, &str) -> bool,
) -> Option<LeftOut> {
    let invalid = entries.extract_if(.., |key, value| !is_valid(key, value));
    let keys: Vec<_> = invalid.map(|(key, _)| format!("{key:?}")).collect();
    (!keys.is_empty()).then(|| LeftOut {
        field,
        reason: format!(
            "Kubernetes would refuse {}, so the ServiceImports get only the other entries; a key, after an optional \
             domain and '/', and the value of a label have at most {MAX_NAME} letters, digits, '-', '_' and '.', and \
             begin and end with a letter or digit",
            join_names(keys.iter())
        ),
    })
}

/// Checks a qualified name of Kubernetes: a name, after an optional DNS subdomain and a slash.
fn is_key(key: &str) -> bool {
    let Some((prefix, name)) = key.split_once('/') else { return is_name(key) };
    let is_label = |label: &str| is_word(label, |c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    prefix.len() <= MAX_PREFIX && prefix.split('.').all(is_label) && is_name(name)
}

fn is_name(text: &str) -> bool {
    text.len() <= MAX_NAME && is_word(text, |c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn is_word(text: &str, is_allowed: fn(char) -> bool) -> bool {
    let is_edge = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_edge) && text.ends_with(is_edge) && text.chars().all(is_allowed)
}

/// Returns a pod of another cluster with one address of each family. `None`: it has no address that a pod can have.
pub(super) fn remote_pod(pod: &ExportedPod) -> Option<ExportedPod> {
    let mut families = HashSet::new();
    let possible = pod.addresses.iter().copied().filter(|address| is_pod_address(*address));
    let addresses: Vec<_> = possible.filter(|address| families.insert(IpFamily::of(*address))).collect();
    (!addresses.is_empty()).then(|| ExportedPod {
        id: pod.id.clone(),
        hostname: pod.hostname.clone(),
        addresses,
        unready: pod.unready,
    })
}

/// The cluster's DNS answers with these addresses, so another cluster must not lead clients to a link-local service or to
/// the address of another import. Loopback addresses stay, because the workloads of `isthmus up` have them.
fn is_pod_address(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !is_special && !address.is_unspecified() && !address.is_multicast() && !clusterset_ip::is_virtual(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_those_that_kubernetes_accepts() {
        for valid in ["a", "Team_1.x-y", "example.com/Owner", "kubernetes.io/h2c", &"a".repeat(63)] {
            assert!(is_key(valid), "{valid}");
        }
        for invalid in ["", "a b", "-a", "a.", "/a", "a/", "a/b/c", "Example.com/a", "a..b/c", "é", &"a".repeat(64)] {
            assert!(!is_key(invalid), "{invalid}");
        }
    }
}
