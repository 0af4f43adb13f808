//! The rules on a node that let the kubelet's probes pass the proxy by. Otherwise a proxy that is down would fail every
//! liveness probe of its node.
//!
//! The node's address does not prove that a packet is the kubelet's, because NodePort traffic has that address too. So the
//! kubelet's connections get a source port below 1024, and all others with such a port are dropped. The address stays,
//! which network plugins and NetworkPolicies rely on.
//!
//! The table is written over netlink, because the node's ruleset is shared. nft reads the sets of all tables, and versions
//! before 1.1.2 crash on the notes that later versions attach to a set. So an old nft in the image would crash on the
//! node's sets, and a new one would crash the nft of kube-proxy. These sets have no notes, and every version reads them.

use std::{collections::BTreeSet, net::SocketAddr};

use isthmus_tcp::{
    internal::{Set, Transaction},
    nftables::Rule,
};
use rustix::io::Errno;

use crate::{ambient::PROBE_SOURCE_PORTS, error::Error};

const TABLE: &str = "isthmus_probes";

/// Replaces the rules in the namespace of the calling thread. Without targets, it deletes them.
///
/// # Errors
/// Fails if the kernel lacks a module, or the process a privilege.
pub fn apply(targets: &BTreeSet<SocketAddr>, kubelet_user: u32) -> Result<(), Error> {
    let mut transaction = Transaction::new(TABLE);
    transaction.delete_table();
    if !targets.is_empty() {
        add_table(&mut transaction, targets, kubelet_user);
    }
    transaction.commit_acknowledged().map_err(|cause| {
        let error = Error::Netlink { what: "the nftables table isthmus_probes", cause };
        let lacks_module = [Errno::NOENT, Errno::OPNOTSUPP, Errno::PROTONOSUPPORT].contains(&cause);
        if lacks_module { Error::Ambient(Box::new(error)) } else { error }
    })
}

fn add_table(transaction: &mut Transaction, targets: &BTreeSet<SocketAddr>, kubelet_user: u32) {
    transaction.add_table();
    // The kubelet calls the pod itself. What a process of its user sends to a Service is no probe.
    let from_kubelet = || Rule::default().tcp().user(kubelet_user).without_dnat();
    let mut rewrites = vec![];
    let mut guards = vec![Rule::default().tcp_after_syn().then_return(), from_kubelet().then_return()];
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = targets.iter().copied().partition(SocketAddr::is_ipv4);
    for (set, elements) in [(Set::IPV4, ipv4), (Set::IPV6, ipv6)] {
        if elements.is_empty() {
            continue;
        }
        transaction.add_set(set, &elements);
        rewrites.push(from_kubelet().destination_in(set).syn().snat(PROBE_SOURCE_PORTS));
        guards.push(
            Rule::default().tcp().destination_in(set).source_port_in(PROBE_SOURCE_PORTS).local_source().discard(),
        );
    }
    // kube-proxy masquerades at priority 100, and only the first translation of a flow counts.
    transaction.add_postrouting_chain("rewrite", "nat", 99, rewrites);
    transaction.add_postrouting_chain("guard", "filter", 101, guards);
}
