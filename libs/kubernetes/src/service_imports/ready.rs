//! The condition `Ready` of a ServiceImport: whether clients can use it, and what its users should know.

use isthmus_config::compile::ServiceImport;
use isthmus_mesh::mcs::PortProtocol;

use super::exported_metadata::ExportedMetadata;
use crate::status::{DesiredCondition, READY};

/// The most dropped keys that a message names, and the most characters of each.
const MAX_KEYS: usize = 3;
const MAX_KEY_CHARS: usize = 80;

/// Returns the condition. `problems` says why the cluster proxy's Services or the EndpointSlices are not as they should be.
pub(super) fn condition(import: &ServiceImport, has_cluster_proxy: bool, problems: Vec<String>) -> DesiredCondition {
    let mut parts = problems;
    // A pod's Service is missing for a moment after each new pod, which is not worth two writes of the status. If the
    // Service stays away, there is a problem that says why.
    if parts.is_empty() && !import.properties.headless && import.ips(has_cluster_proxy).is_empty() {
        parts.push(match has_cluster_proxy && import.needs_proxy_service() {
            true => "it has no address until the cluster proxy's Service for it exists".into(),
            false => "it has no ClusterSet IP; `isthmus config` says why".into(),
        });
    }
    let is_ready = parts.is_empty();
    if is_ready {
        parts.push("it is imported".into());
    }
    parts.extend(remarks(import, has_cluster_proxy));
    DesiredCondition::new(READY, Some(is_ready), if is_ready { READY } else { "Pending" }, parts.join("; "))
}

fn remarks(import: &ServiceImport, has_cluster_proxy: bool) -> Vec<String> {
    let has = |protocol| import.properties.ports.iter().any(|port| port.protocol == protocol);
    let mut remarks = vec![];
    if has(PortProtocol::Udp) && !has_cluster_proxy {
        remarks.push("its UDP ports need the cluster proxy: set the value clusterProxy.enabled".into());
    }
    if has(PortProtocol::Sctp) {
        remarks.push("its SCTP ports cannot be reached, because only TCP and UDP cross clusters".into());
    }
    let dropped = ExportedMetadata::of(&import.properties).dropped;
    if !dropped.is_empty() {
        let quote = |key: &&str| format!("{:?}", key.chars().take(MAX_KEY_CHARS).collect::<String>());
        let mut keys = dropped.iter().take(MAX_KEYS).map(quote).collect::<Vec<_>>().join(", ");
        if dropped.len() > MAX_KEYS {
            keys = format!("{keys} and {} more", dropped.len() - MAX_KEYS);
        }
        remarks.push(format!("exported labels and annotations that are invalid or reserved are left out: {keys}"));
    }
    // They come last, because long messages are cut and each ServiceExport has them too.
    remarks.extend(import.conflicts.iter().map(|one| format!("{}: {}", one.kind.reason(), one.message)));
    remarks
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::mcs::merge::{Conflict, ConflictKind};

    use super::*;
    use crate::service_imports::fixtures::{address, cluster_set_ip};

    #[test]
    fn an_import_is_pending_until_the_service_of_the_proxy_is_as_it_should_be() {
        let mut import = cluster_set_ip();
        let missing = condition(&import, true, vec![]);
        assert_eq!((missing.status, missing.reason), (Some(false), "Pending"));
        assert!(missing.message.contains("cluster proxy's Service"), "{missing:?}");
        import.proxy_ips = vec![address("10.96.0.9")];
        assert_eq!(
            condition(&import, true, vec![]),
            DesiredCondition::new(READY, Some(true), READY, "it is imported".into())
        );
        let refused = condition(&import, true, vec!["exceeded quota".into()]);
        assert_eq!((refused.status, refused.message.as_str()), (Some(false), "exceeded quota"));
    }

    #[test]
    fn a_ready_import_names_what_does_not_work() {
        let mut import = cluster_set_ip();
        import.properties.labels.insert("helm.sh/chart".into(), "shop".into());
        import.conflicts.push(Conflict { kind: ConflictKind::Port, message: "west has no port 42".into() });
        let ready = condition(&import, false, vec![]);
        assert_eq!(ready.status, Some(true));
        for part in ["clusterProxy.enabled", "\"helm.sh/chart\"", "PortConflict: west has no port 42"] {
            assert!(ready.message.contains(part), "{part} is not in {ready:?}");
        }
    }
}
