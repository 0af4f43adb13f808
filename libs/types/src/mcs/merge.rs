//! Makes one import of the exports of several clusters. The ports and IP families are the union of all exports. For
//! everything else, and for ports that contradict each other, the oldest export wins.
//!
//! Every cluster that sees the same exports gets the same result, so exporters report the conflict that importers have.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::{ExportDetails, IpFamily, PortProtocol, ServicePort, ServiceProperties};
use crate::name::ClusterName;

/// The property in which exports differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConflictKind {
    /// One Service is headless, and another is not.
    #[serde(rename = "typeConflict")]
    Type,
    /// The ports.
    #[serde(rename = "portConflict")]
    Port,
    /// `sessionAffinity`.
    #[serde(rename = "sessionAffinityConflict")]
    SessionAffinity,
    /// The timeout of the affinity.
    #[serde(rename = "sessionAffinityConfigConflict")]
    SessionAffinityConfig,
    /// `exportedLabels`.
    #[serde(rename = "labelsConflict")]
    Labels,
    /// `exportedAnnotations`.
    #[serde(rename = "annotationsConflict")]
    Annotations,
    /// `internalTrafficPolicy`.
    #[serde(rename = "internalTrafficPolicyConflict")]
    InternalTrafficPolicy,
    /// `trafficDistribution`.
    #[serde(rename = "trafficDistributionConflict")]
    TrafficDistribution,
}

impl ConflictKind {
    /// Returns the reason of the condition `Conflict`, as the API defines it.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Self::Type => "TypeConflict",
            Self::Port => "PortConflict",
            Self::SessionAffinity => "SessionAffinityConflict",
            Self::SessionAffinityConfig => "SessionAffinityConfigConflict",
            Self::Labels => "LabelsConflict",
            Self::Annotations => "AnnotationsConflict",
            Self::InternalTrafficPolicy => "InternalTrafficPolicyConflict",
            Self::TrafficDistribution => "TrafficDistributionConflict",
        }
    }
}

/// A difference between exports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The property.
    pub kind: ConflictKind,
    /// Which clusters differ, what the import has, and the remedy.
    pub message: String,
}

/// The export of one cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterExport<'a> {
    /// The cluster.
    pub cluster: &'a ClusterName,
    /// What it exports.
    pub details: &'a ExportDetails,
    /// False if the cluster's release publishes only TCP ports. Its other properties are then unknown, and so are
    /// neither used nor compared.
    pub is_complete: bool,
}

/// The result of [`merge`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// The properties of the import.
    pub properties: ServiceProperties,
    /// The clusters that export each port, in the order of the ports.
    pub port_clusters: Vec<BTreeSet<ClusterName>>,
    /// At most one conflict of each kind.
    pub conflicts: Vec<Conflict>,
}

/// Merges the exports of a service.
#[must_use]
pub fn merge(exports: &[ClusterExport<'_>]) -> Merged {
    let mut exports = exports.to_vec();
    // An export of an earlier release has no time. It counts as the oldest, so that an upgrade takes no port away.
    exports.sort_by_key(|export| (export.is_complete, export.details.created_ms, export.cluster));
    let complete: Vec<_> = exports.iter().filter(|export| export.is_complete).copied().collect();
    let oldest = complete.first().map(|export| export.details.properties.clone()).unwrap_or_default();
    let ports = union_of_ports(&exports);
    let mut conflicts = differences(&complete);
    conflicts.extend(port_conflict(&exports, &ports));
    conflicts.sort_by_key(|conflict| conflict.kind);
    let properties = ServiceProperties {
        // An earlier release names no pods. With a ClusterSet IP, its endpoints stay in use until it is upgraded.
        headless: oldest.headless && complete.len() == exports.len(),
        ip_families: union_of_families(&exports),
        ports,
        ..oldest
    };
    Merged { port_clusters: exporters_of(&properties.ports, &exports), properties, conflicts }
}

/// What tells two ports apart for a client.
type PortKey = (u16, PortProtocol);

fn key_of(port: &ServicePort) -> PortKey {
    (port.port, port.protocol)
}

fn ports_of<'a>(export: &ClusterExport<'a>) -> &'a [ServicePort] {
    &export.details.properties.ports
}

/// Returns the ports of all exports, without those whose name or number an older export uses for another port.
fn union_of_ports(exports: &[ClusterExport<'_>]) -> Vec<ServicePort> {
    let mut union: Vec<ServicePort> = vec![];
    let mut names = HashSet::new();
    let mut keys = HashSet::new();
    for export in exports {
        // Files may leave several ports of one Service unnamed, so names are compared with older exports only.
        let is_new = |port: &&ServicePort| !names.contains(&port.name) && keys.insert(key_of(port));
        let added: Vec<_> = ports_of(export).iter().filter(is_new).cloned().collect();
        names.extend(added.iter().map(|port| port.name.clone()));
        union.extend(added);
    }
    union
}

/// Gateways connect clusters of any family, so a client needs no family in common with an endpoint.
fn union_of_families(exports: &[ClusterExport<'_>]) -> Vec<IpFamily> {
    let mut families = vec![];
    for family in exports.iter().flat_map(|export| &export.details.properties.ip_families) {
        if !families.contains(family) {
            families.push(*family);
        }
    }
    families
}

fn exporters_of(ports: &[ServicePort], exports: &[ClusterExport<'_>]) -> Vec<BTreeSet<ClusterName>> {
    let mut by_key = HashMap::<PortKey, BTreeSet<ClusterName>>::new();
    for export in exports {
        for port in ports_of(export) {
            by_key.entry(key_of(port)).or_default().insert(export.cluster.clone());
        }
    }
    ports.iter().map(|port| by_key.remove(&key_of(port)).unwrap_or_default()).collect()
}

/// Describes the first difference between the ports of an export and those of the import.
fn port_conflict(exports: &[ClusterExport<'_>], union: &[ServicePort]) -> Option<Conflict> {
    let imported: HashMap<_, _> = union.iter().map(|port| (key_of(port), port)).collect();
    let contradicted = |export: &ClusterExport<'_>| {
        let cluster = export.cluster;
        ports_of(export).iter().find_map(|port| match imported.get(&key_of(port)) {
            None => {
                let namesake = union.iter().find(|imported| imported.name == port.name)?;
                Some(format!(
                    "port {port} of {cluster} is not imported, because an older export has that name for port {namesake}"
                ))
            }
            Some(winner) if winner.name != port.name => {
                Some(format!("port {port} of {cluster} is imported as {winner}, as an older export names it"))
            }
            Some(winner) if winner.app_protocol != port.app_protocol && exports.iter().all(|one| one.is_complete) => {
                Some(format!("port {port} of {cluster} is imported with the appProtocol of an older export"))
            }
            Some(_) => None,
        })
    };
    let incomplete = |export: &ClusterExport<'_>| {
        let own: HashSet<_> = ports_of(export).iter().map(key_of).collect();
        let is_published = |port: &&ServicePort| export.is_complete || port.protocol == PortProtocol::Tcp;
        let missing = union.iter().filter(is_published).find(|port| !own.contains(&key_of(port)))?;
        Some(format!("{} does not export port {missing}, so that port leads only to other clusters", export.cluster))
    };
    let difference = exports.iter().find_map(contradicted).or_else(|| exports.iter().find_map(incomplete))?;
    let message = format!("{difference}; give the Service the same ports in all clusters");
    Some(Conflict { kind: ConflictKind::Port, message })
}

/// Returns true if the properties of two exports differ in one respect.
type Differs = fn(&ServiceProperties, &ServiceProperties) -> bool;

/// Each property that the oldest export decides, with its name in messages.
const DECIDED_BY_OLDEST: [(ConflictKind, &str, Differs); 7] = [
    (ConflictKind::Type, "whether the Service is headless", |one, other| one.headless != other.headless),
    (ConflictKind::SessionAffinity, "sessionAffinity", |one, other| {
        one.affinity_seconds.is_some() != other.affinity_seconds.is_some()
    }),
    (ConflictKind::SessionAffinityConfig, "sessionAffinityConfig", |one, other| {
        one.affinity_seconds.zip(other.affinity_seconds).is_some_and(|(one, other)| one != other)
    }),
    (ConflictKind::Labels, "exportedLabels", |one, other| one.labels != other.labels),
    (ConflictKind::Annotations, "exportedAnnotations", |one, other| one.annotations != other.annotations),
    (ConflictKind::InternalTrafficPolicy, "internalTrafficPolicy", |one, other| {
        // The API server writes the default into a Service, and a file does not.
        let [one, other] = [one, other].map(|it| it.internal_traffic_policy.as_deref().unwrap_or("Cluster"));
        one != other
    }),
    (ConflictKind::TrafficDistribution, "trafficDistribution", |one, other| {
        one.traffic_distribution != other.traffic_distribution
    }),
];

/// Compares exports, which are in the order of their age, with the oldest one.
fn differences(exports: &[ClusterExport<'_>]) -> Vec<Conflict> {
    let Some((oldest, others)) = exports.split_first() else { return vec![] };
    let conflict = |(kind, property, differs): (ConflictKind, &str, Differs)| {
        let differing = others.iter().filter(|other| differs(&oldest.details.properties, &other.details.properties));
        let clusters: Vec<_> = differing.map(|other| other.cluster.as_str()).collect();
        let winner = oldest.cluster;
        let message = || {
            format!(
                "the exports of {winner} and {} differ in {property}; the import follows {winner}, whose export is \
                 the oldest. Make them the same in all clusters",
                clusters.join(", ")
            )
        };
        (!clusters.is_empty()).then(|| Conflict { kind, message: message() })
    };
    DECIDED_BY_OLDEST.into_iter().filter_map(conflict).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(name: &str, port: u16, protocol: PortProtocol) -> ServicePort {
        ServicePort { name: name.into(), port, protocol, ..ServicePort::default() }
    }

    fn with_ports(ports: &[ServicePort]) -> ServiceProperties {
        ServiceProperties { ports: ports.to_vec(), ip_families: vec![IpFamily::V4], ..ServiceProperties::default() }
    }

    /// Merges the exports of clusters, each with its time. Without a time, it is that of an earlier release.
    fn merged(exports: &[(&str, Option<u64>, ServiceProperties)]) -> Merged {
        let owned = exports.iter().map(|(cluster, created_ms, properties)| {
            let details = ExportDetails {
                created_ms: created_ms.unwrap_or(0),
                properties: properties.clone(),
                ..Default::default()
            };
            (cluster.parse::<ClusterName>().unwrap(), details, created_ms.is_some())
        });
        let owned: Vec<_> = owned.collect();
        let mut exports: Vec<_> = owned
            .iter()
            .map(|(cluster, details, is_complete)| ClusterExport { cluster, details, is_complete: *is_complete })
            .collect();
        let result = merge(&exports);
        exports.reverse();
        assert_eq!(merge(&exports), result, "the order of arrival does not matter");
        result
    }

    fn kinds(merged: &Merged) -> Vec<ConflictKind> {
        merged.conflicts.iter().map(|conflict| conflict.kind).collect()
    }

    fn exporters(merged: &Merged) -> Vec<String> {
        let join =
            |clusters: &BTreeSet<ClusterName>| Vec::from_iter(clusters.iter().map(ClusterName::as_str)).join(",");
        merged.port_clusters.iter().map(join).collect()
    }

    #[test]
    fn ports_are_the_union_and_each_leads_to_the_clusters_that_export_it() {
        let [tcp, udp] = [port("tcp", 42, PortProtocol::Tcp), port("udp", 42, PortProtocol::Udp)];
        let sctp = port("sctp", 142, PortProtocol::Sctp);
        let west = with_ports(&[tcp.clone(), udp.clone()]);
        let east = with_ports(&[tcp.clone(), sctp.clone()]);
        let result = merged(&[("west", Some(1), west), ("east", Some(2), east)]);
        assert_eq!(result.properties.ports, [tcp, udp, sctp]);
        assert_eq!(exporters(&result), ["east,west", "west", "east"]);
        assert_eq!(kinds(&result), [ConflictKind::Port]);
    }

    #[test]
    fn the_oldest_export_keeps_a_name_and_a_number() {
        let west = with_ports(&[port("http", 80, PortProtocol::Tcp), port("admin", 90, PortProtocol::Tcp)]);
        let east = with_ports(&[port("http", 81, PortProtocol::Tcp), port("ops", 90, PortProtocol::Tcp)]);
        let result = merged(&[("west", Some(1), west.clone()), ("east", Some(2), east)]);
        assert_eq!(result.properties.ports, west.ports);
        assert_eq!(exporters(&result), ["west", "east,west"]);
        assert!(result.conflicts[0].message.starts_with("port 81/TCP (http) of east is not imported"));
    }

    #[test]
    fn each_other_property_is_that_of_the_oldest_export_and_has_a_conflict_of_its_own() {
        let base = ServiceProperties { affinity_seconds: Some(10), ..with_ports(&[]) };
        let pairs = || [("a".to_owned(), "b".to_owned())].into();
        let cases = [
            (ConflictKind::Type, ServiceProperties { headless: true, ..base.clone() }),
            (ConflictKind::SessionAffinity, ServiceProperties { affinity_seconds: None, ..base.clone() }),
            (ConflictKind::SessionAffinityConfig, ServiceProperties { affinity_seconds: Some(9), ..base.clone() }),
            (ConflictKind::Labels, ServiceProperties { labels: pairs(), ..base.clone() }),
            (ConflictKind::Annotations, ServiceProperties { annotations: pairs(), ..base.clone() }),
            (
                ConflictKind::InternalTrafficPolicy,
                ServiceProperties { internal_traffic_policy: Some("Local".into()), ..base.clone() },
            ),
            (
                ConflictKind::TrafficDistribution,
                ServiceProperties { traffic_distribution: Some("PreferClose".into()), ..base.clone() },
            ),
        ];
        for (kind, oldest) in cases {
            let result = merged(&[("east", Some(2), base.clone()), ("west", Some(1), oldest.clone())]);
            assert_eq!(kinds(&result), [kind]);
            assert_eq!(result.properties, oldest);
        }
        assert_eq!(kinds(&merged(&[("east", Some(2), base.clone()), ("west", Some(1), base)])), []);
    }

    #[test]
    fn ip_families_are_the_union_and_no_conflict() {
        let ipv6 = ServiceProperties { ip_families: vec![IpFamily::V6], ..with_ports(&[]) };
        let result = merged(&[("east", Some(2), with_ports(&[])), ("west", Some(1), ipv6)]);
        assert_eq!(result.properties.ip_families, [IpFamily::V6, IpFamily::V4]);
        assert_eq!(kinds(&result), []);
    }

    #[test]
    fn an_earlier_release_causes_no_conflict_by_what_it_does_not_publish_and_keeps_the_clusterset_ip() {
        let tcp = port("tcp", 53, PortProtocol::Tcp);
        let described = ServicePort { app_protocol: Some("dns".into()), ..tcp.clone() };
        let ports = with_ports(&[described, port("udp", 53, PortProtocol::Udp)]);
        let current = ServiceProperties { headless: true, affinity_seconds: Some(10), ..ports };
        let result = merged(&[("east", Some(1), current), ("west", None, with_ports(&[tcp]))]);
        assert_eq!(kinds(&result), []);
        assert_eq!(exporters(&result), ["east,west", "east"]);
        assert!(!result.properties.headless);
        assert_eq!(result.properties.affinity_seconds, Some(10));
    }
}
