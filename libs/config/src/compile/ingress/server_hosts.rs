//! The hosts of the servers of Istio's Gateways. A Gateway may list thousands, of which a VirtualService needs few.

use std::collections::BTreeMap;

use super::host_index::{HostIndex, suffixes};
use crate::{
    compile::inputs::named::{ISTIO_GATEWAY, NamedChanges, NamedObjects, ObjectId},
    resource::Body,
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
    pub(crate) fn update(&mut self, objects: &NamedObjects, changes: &NamedChanges) {
        for id in changes.changed.keys().filter(|id| id.kind == ISTIO_GATEWAY) {
            self.by_gateway.remove(id);
            let Some(Body::Gateway(gateway)) = objects.get(id).map(|located| &located.object.body) else { continue };
            let index = self.by_gateway.entry(id.clone()).or_default();
            for (server, spec) in gateway.servers.iter().enumerate() {
                for (namespace, host) in spec.hosts.iter().map(|text| split_host(text, &id.namespace)) {
                    index.set(&host.to_ascii_lowercase(), Listing { server, namespace: namespace.into() }, true);
                }
            }
        }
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
