//! Works out the nameservers that the kubelet gives a pod. The pod's own `resolv.conf` may not exist yet, and its tenant
//! can replace it.

use std::{collections::BTreeSet, io, net::IpAddr};

use isthmus_mesh::model::node_pod::{DnsPolicy, Gate};
use isthmus_runtime::dns;

use crate::procfs::Procfs;

/// The agent's pod has the policy `ClusterFirst`, so this file names the cluster's DNS.
const OWN_FILE: &str = "/etc/resolv.conf";
/// The files of a node that kubelets use for the policy `Default`. Only the kubelet knows which, so both count.
const NODE_FILES: [&str; 2] = ["/run/systemd/resolve/resolv.conf", "/etc/resolv.conf"];

/// Returns the nameservers of a pod.
pub(crate) fn of_pod(gate: &Gate, procfs: &Procfs) -> io::Result<Vec<IpAddr>> {
    let files = match gate.dns_policy {
        DnsPolicy::Cluster => vec![std::fs::read_to_string(OWN_FILE)?],
        DnsPolicy::Node => node_files(procfs)?,
        DnsPolicy::None => vec![],
    };
    Ok(merge(&files, &gate.nameservers))
}

/// A file may be missing. Any other failure counts, because the pod's queries would bypass its proxy unnoticed.
fn node_files(procfs: &Procfs) -> io::Result<Vec<String>> {
    let read = |path: &str| match procfs.open_on_host(path).and_then(io::read_to_string) {
        Ok(text) => Some(Ok(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some(Err(io::Error::new(error.kind(), format!("{path} of the node: {error}")))),
    };
    NODE_FILES.into_iter().filter_map(read).collect()
}

fn merge(files: &[String], configured: &[IpAddr]) -> Vec<IpAddr> {
    // A resolver on the node's loopback is out of a pod's reach.
    let inherited = files.iter().flat_map(|text| dns::nameservers(text)).filter(|server| !server.is_loopback());
    // The order stays, because the node proxy asks them in it.
    let mut seen = BTreeSet::new();
    let servers: Vec<_> = inherited.chain(configured.iter().copied()).filter(|server| seen.insert(*server)).collect();
    if servers.is_empty() { dns::nameservers("") } else { servers }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_the_node_may_be_missing_but_not_unreadable() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("1/ns/net")).unwrap();
        let procfs = Procfs::open(root.path().to_owned()).unwrap();
        assert!(node_files(&procfs).unwrap().is_empty());
        std::fs::create_dir_all(root.path().join("1/root/etc/resolv.conf")).unwrap();
        assert!(node_files(&procfs).unwrap_err().to_string().starts_with("/etc/resolv.conf of the node: "));
    }

    #[test]
    fn a_pod_has_the_inherited_and_its_own_nameservers_or_else_the_default_of_resolvers() {
        let ips = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<IpAddr>>();
        let files = ["nameserver 10.0.0.2".to_owned(), "nameserver 127.0.0.53".to_owned()];
        assert_eq!(merge(&files, &ips(&["127.0.0.2", "10.0.0.2"])), ips(&["10.0.0.2", "127.0.0.2"]));
        assert_eq!(merge(&[], &[]), ips(&["127.0.0.1"]));
    }
}
