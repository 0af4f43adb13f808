//! The rules on a node that let the kubelet's probes pass the proxy by. Otherwise a proxy that is down would fail every
//! liveness probe of its node.
//!
//! The node's address does not prove that a packet is the kubelet's, because NodePort traffic has that address too. So the
//! kubelet's connections get a source port below 1024, and all others with such a port are dropped. The address stays,
//! which network plugins and NetworkPolicies rely on.

use std::{collections::BTreeSet, net::SocketAddr};

use crate::{
    ambient::{PROBE_SOURCE_PORTS, chain, run_nft},
    error::Error,
    nft,
};

const TABLE: &str = "inet isthmus_probes";
/// The families as nft names them in a match, and the types of their addresses.
const FAMILIES: [(&str, &str); 2] = [("ip", "ipv4_addr"), ("ip6", "ipv6_addr")];

/// Replaces the rules in the namespace of the calling thread. Without targets, it deletes them.
///
/// # Errors
/// Fails if nft does.
pub fn apply(targets: &BTreeSet<SocketAddr>, kubelet_user: u32) -> Result<(), Error> {
    run_nft(&render(targets, kubelet_user))
}

fn render(targets: &BTreeSet<SocketAddr>, kubelet_user: u32) -> String {
    let deletion = nft::deletion(TABLE);
    if targets.is_empty() {
        return deletion;
    }
    // The kubelet calls the pod itself. What a process of its user sends to a Service is no probe.
    let from_kubelet = format!("meta skuid {kubelet_user} ct status & dnat == 0");
    let mut sets = String::new();
    let mut rewrites = vec![];
    let mut guards = vec!["tcp flags & (syn | ack) != syn return".to_owned(), format!("{from_kubelet} return")];
    for (family, address_type) in FAMILIES {
        let of_family = targets.iter().filter(|target| target.is_ipv4() == (family == "ip"));
        let elements =
            Vec::from_iter(of_family.map(|target| format!("{} . {}", target.ip(), target.port()))).join(", ");
        if elements.is_empty() {
            continue;
        }
        let set = format!("{family}_targets");
        sets +=
            &format!("\tset {set} {{\n\t\ttype {address_type} . inet_service\n\t\telements = {{ {elements} }}\n\t}}\n");
        let to_target = format!("{family} daddr . tcp dport @{set}");
        rewrites
            .push(format!("{to_target} tcp flags & (syn | ack) == syn {from_kubelet} snat to :{PROBE_SOURCE_PORTS}"));
        guards.push(format!("{to_target} tcp sport {PROBE_SOURCE_PORTS} fib saddr type local drop"));
    }
    // kube-proxy masquerades at priority 100, and only the first translation of a flow counts.
    let rewrite = chain("rewrite", "nat hook postrouting priority 99", &rewrites);
    let guard = chain("guard", "filter hook postrouting priority 101", &guards);
    format!("{deletion}table {TABLE} {{\n{sets}{rewrite}{guard}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_rules_only_for_the_families_of_its_targets() {
        assert_eq!(render(&BTreeSet::new(), 0), "table inet isthmus_probes\ndelete table inet isthmus_probes\n");
        let text = render(&["10.0.0.7:80", "10.0.0.8:81"].map(|target| target.parse().unwrap()).into(), 7);
        assert!(text.contains("elements = { 10.0.0.7 . 80, 10.0.0.8 . 81 }") && text.contains("skuid 7 "), "{text}");
        assert!(!text.contains("ip6"), "{text}");
    }
}
