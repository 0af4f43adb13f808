//! The hosts of the servers of Istio's Gateways. A Gateway may list thousands, of which a VirtualService needs few.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    gateway_change::GatewayChange,
    host_index::{HostIndex, suffixes},
};
use crate::compile::inputs::{
    dependencies::Dependency,
    named::{NamedChanges, NamedObjects, ObjectId},
};

/// A server that lists a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Listing {
    /// The index of the server in its Gateway.
    server: usize,
    /// The namespace that may route the host, or `*`.
    namespace: String,
}

/// The hosts of each Gateway, in lower case.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerHosts {
    by_gateway: BTreeMap<ObjectId, HostIndex<Listing>>,
}

impl ServerHosts {
    /// Returns what has changed for VirtualServices.
    pub(crate) fn update(&mut self, objects: &NamedObjects, changes: &NamedChanges) -> Vec<Dependency> {
        let mut outdated = vec![];
        for change in GatewayChange::all(objects, changes) {
            let hosts = self.apply(&change);
            if objects.get(change.id).is_none() {
                self.by_gateway.remove(change.id);
            }
            if change.has_other_proxies() || hosts.iter().any(|host| host.starts_with('*')) {
                outdated.push(Dependency::AllHosts(change.id.clone()));
                continue;
            }
            let domains: BTreeSet<_> = hosts.iter().flat_map(|host| suffixes(host)).collect();
            let wildcards = domains.into_iter().map(|suffix| format!("*{suffix}"));
            for host in wildcards.chain(hosts.iter().cloned()) {
                outdated.push(Dependency::ListedHost(Box::new(change.id.clone()), host));
            }
        }
        outdated
    }

    /// Returns the hosts whose servers have changed.
    fn apply(&mut self, change: &GatewayChange<'_>) -> Vec<String> {
        let index = self.by_gateway.entry(change.id.clone()).or_default();
        let mut changed = vec![];
        for server in change.servers() {
            let hosts = server.hosts(|_, text| {
                let (namespace, host) = split_host(text, &change.id.namespace);
                (host.to_ascii_lowercase(), namespace)
            });
            for ((host, namespace), is_present) in hosts {
                index.set(&host, Listing { server: server.index, namespace: namespace.into() }, is_present);
                changed.push(host);
            }
        }
        changed
    }

    /// Returns what each server exposes of the `hosts` of a VirtualService in `namespace`, by the index of the server. Of
    /// two hosts that overlap, the more specific host counts.
    pub(super) fn exposed(
        &self,
        gateway: &ObjectId,
        namespace: &str,
        hosts: &[String],
    ) -> BTreeMap<usize, Vec<String>> {
        let mut by_server = BTreeMap::<usize, Vec<String>>::new();
        let Some(index) = self.by_gateway.get(gateway) else { return by_server };
        let mut expose = |listed: &str, common: &str| {
            for listing in index.get(listed).filter(|one| one.namespace == "*" || one.namespace == namespace) {
                by_server.entry(listing.server).or_default().push(common.to_owned());
            }
        };
        for host in hosts {
            for suffix in suffixes(host) {
                expose(&format!("*{suffix}"), host);
            }
            match host.strip_prefix('*') {
                Some(suffix) => index.hosts_ending_with(suffix).iter().for_each(|listed| expose(listed, listed)),
                None => expose(host, host),
            }
        }
        for common in by_server.values_mut() {
            common.sort();
            common.dedup();
        }
        by_server
    }
}

/// Splits a host of a server into the namespace that may route it, or `*`, and the name.
pub(super) fn split_host<'a>(text: &'a str, own_namespace: &'a str) -> (&'a str, &'a str) {
    let (namespace, host) = text.split_once('/').unwrap_or(("*", text));
    (if namespace == "." { own_namespace } else { namespace }, host)
}
