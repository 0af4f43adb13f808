//! What an edit of an Istio Gateway has changed. A Gateway may list thousands of hosts, of which an edit touches few.

use std::collections::BTreeSet;

use isthmus_mesh::hash::fnv1a;

use crate::{
    compile::inputs::{
        located::Located,
        named::{ISTIO_GATEWAY, NamedChanges, NamedObjects, ObjectId},
    },
    resource::{
        Body,
        istio::gateway::{GatewaySpec, Server},
    },
};

/// Two versions of a Gateway. `None`: it did not exist, or is gone.
pub(super) struct GatewayChange<'a> {
    pub(super) id: &'a ObjectId,
    old: Option<&'a GatewaySpec>,
    new: Option<&'a GatewaySpec>,
}

/// Two different versions of the server at an index.
pub(super) struct ServerChange<'a> {
    pub(super) index: usize,
    pub(super) old: Option<&'a Server>,
    pub(super) new: Option<&'a Server>,
}

impl<'a> GatewayChange<'a> {
    pub(super) fn all(objects: &'a NamedObjects, changes: &'a NamedChanges) -> impl Iterator<Item = Self> {
        let gateways = changes.changed.iter().filter(|(id, _)| id.kind == ISTIO_GATEWAY);
        gateways.map(|(id, old)| Self {
            id,
            old: old.as_ref().and_then(spec_of),
            new: objects.get(id).and_then(spec_of),
        })
    }

    /// Returns true if the Gateway came, went, or has another selector.
    pub(super) fn has_other_proxies(&self) -> bool {
        self.old.map(|spec| &spec.selector) != self.new.map(|spec| &spec.selector)
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = ServerChange<'a>> {
        let old = self.old.map(|spec| spec.servers.as_slice()).unwrap_or_default();
        let new = self.new.map(|spec| spec.servers.as_slice()).unwrap_or_default();
        let all =
            (0..old.len().max(new.len())).map(|index| ServerChange { index, old: old.get(index), new: new.get(index) });
        all.filter(|change| change.old != change.new)
    }
}

impl<'a> ServerChange<'a> {
    /// Returns the keys of the hosts that went with `false`, and then those that came with `true`. If anything but the hosts
    /// has changed, all old hosts go and all new hosts come.
    pub(super) fn hosts<K: Ord>(&self, key: impl Fn(&'a Server, &'a str) -> K) -> impl Iterator<Item = (K, bool)> {
        let keys = |server: &'a Server| server.hosts.iter().map(|host| key(server, host)).collect::<BTreeSet<_>>();
        let mut gone = self.old.map(keys).unwrap_or_default();
        let mut added = self.new.map(keys).unwrap_or_default();
        let settings = |server: &Server| (server_id(self.index, server), Server { hosts: vec![], ..server.clone() });
        if self.old.map(settings) == self.new.map(settings) {
            added.retain(|host| !gone.remove(host));
        }
        gone.into_iter().map(|host| (host, false)).chain(added.into_iter().map(|host| (host, true)))
    }
}

/// Returns the number by which routes refer to a server. The index alone would give routes to the wrong server of a proxy
/// that has stored only half of a change.
pub(super) fn server_id(index: usize, spec: &Server) -> u64 {
    let host = spec.hosts.first().map_or("", String::as_str);
    fnv1a(format!("{index} {} {} {host}", spec.bind, spec.port.number).into_bytes())
}

pub(super) fn spec_of(located: &Located) -> Option<&GatewaySpec> {
    let Body::Gateway(spec) = &located.object.body else { return None };
    Some(spec)
}
