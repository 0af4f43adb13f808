//! The proxies and gateways that subscribe to the feed, with the versions that each was sent, acknowledged and
//! rejected. The API and the CLI show them; the feed does not depend on them.
//!
//! A client that disconnected is listed as not connected for [`RETENTION_MS`], so that an operator can see that it is
//! missing.
//!
//! An ambient pod is listed like a sidecar, with the versions of the node proxy that serves it. During an upgrade two node
//! proxies have a stream for it. Both streams are kept, and one is listed.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use isthmus_mesh::name::{SYSTEM_NAMESPACE, SpiffeId};
use isthmus_wire::feed::TrustReport;
use serde::Serialize;

/// Time for which a disconnected client stays listed, in milliseconds.
pub const RETENTION_MS: u64 = 600_000;
/// The number of roots that are kept of a report: 16 for each of 256 clusters.
const MAX_REPORTED_ROOTS: usize = 4096;

/// The kind of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// A sidecar, or an ambient pod.
    Proxy,
    /// A gateway.
    Gateway,
    /// The agent that captures the traffic of a node's pods.
    NodeAgent,
    /// The proxy that serves the ambient pods of a node.
    NodeProxy,
}

/// A client of the feed.
#[derive(Clone, Debug, Serialize)]
pub struct Client {
    /// The name of the workload or gateway.
    pub name: String,
    /// Its kind.
    pub role: Role,
    /// The identity in its certificate.
    pub identity: SpiffeId,
    /// For an ambient pod, the name of its node proxy.
    #[serde(rename = "servedBy", skip_serializing_if = "Option::is_none")]
    pub served_by: Option<String>,
    /// True while its stream is open.
    pub connected: bool,
    /// The snapshot version that it was sent last.
    #[serde(rename = "sent")]
    pub sent_version: u64,
    /// The snapshot version that it acknowledged last. Single resources of it may have been rejected.
    #[serde(rename = "acked")]
    pub acked_version: u64,
    /// Reasons for the resources that it rejects now, by resource key.
    pub refusals: BTreeMap<String, String>,
    /// The reason if its registration was rejected.
    pub registration_refused: Option<String>,
    /// Its zone; empty until it has registered.
    pub zone: String,
    /// When its certificate expires, in Unix milliseconds, if it has reported that.
    #[serde(skip)]
    pub certificate_expires_ms: Option<u64>,
    /// Its issuer and its roots, sorted, if it has reported them.
    #[serde(skip)]
    pub trust: Option<Arc<TrustReport>>,
    #[serde(skip)]
    stream: u64,
    /// True for an ambient pod whose stream has withdrawn its registration, and for a sidecar that has ended for good.
    #[serde(skip)]
    has_left: bool,
    #[serde(skip)]
    disconnected_at: u64,
    /// Snapshot version of each unacknowledged update, by nonce, with the keys of those of its resources that the client had
    /// rejected before.
    #[serde(skip)]
    unacked: BTreeMap<u64, (u64, Vec<String>)>,
}

impl Client {
    /// Returns the milliseconds since its stream closed; 0 while it is open.
    #[must_use]
    pub fn disconnected_for(&self, now: u64) -> u64 {
        if self.connected { 0 } else { now.saturating_sub(self.disconnected_at) }
    }

    /// Returns the unacknowledged updates as (nonce, snapshot version, keys that were rejected before).
    pub fn unacked(&self) -> impl Iterator<Item = (u64, u64, &[String])> {
        self.unacked.iter().map(|(nonce, (version, keys))| (*nonce, *version, keys.as_slice()))
    }
}

/// Role, namespace and name of a client, and the node proxy of an ambient pod.
type ClientKey = (Role, String, String, Option<String>);

/// All clients.
#[derive(Debug, Default)]
pub struct Clients {
    by_name: BTreeMap<ClientKey, Client>,
    /// The client of each stream. A new stream of the same client takes its place.
    streams: HashMap<u64, ClientKey>,
}

impl Clients {
    /// Adds a client, or replaces its earlier stream.
    pub fn connect(&mut self, stream: u64, role: Role, name: &str, identity: SpiffeId, served_by: Option<String>) {
        let key = (role, identity.namespace().to_owned(), name.to_owned(), served_by.clone());
        let refused = self.by_name.get(&key).and_then(|old| old.registration_refused.clone());
        let client = Client {
            name: name.to_owned(),
            role,
            identity,
            served_by,
            connected: true,
            sent_version: 0,
            acked_version: 0,
            refusals: BTreeMap::new(),
            registration_refused: refused,
            zone: String::new(),
            certificate_expires_ms: None,
            trust: None,
            stream,
            has_left: false,
            disconnected_at: 0,
            unacked: BTreeMap::new(),
        };
        if let Some(replaced) = self.by_name.insert(key.clone(), client) {
            self.streams.remove(&replaced.stream);
        }
        self.streams.insert(stream, key);
    }

    /// Records an update that was sent. `keys` are those of its resources that the client had rejected before.
    pub fn update_sent(&mut self, stream: u64, nonce: u64, version: u64, keys: Vec<String>) {
        if let Some(client) = self.by_stream(stream) {
            client.sent_version = version;
            client.unacked.insert(nonce, (version, keys));
        }
    }

    /// Records an acknowledgement. `refusals` has the key and the reason of each resource that the client rejected now.
    pub fn update_acked(&mut self, stream: u64, nonce: u64, refusals: Vec<(String, String)>) {
        let Some(client) = self.by_stream(stream) else { return };
        let Some((version, keys)) = client.unacked.remove(&nonce) else { return };
        client.unacked.retain(|unacked_nonce, _| *unacked_nonce > nonce);
        client.acked_version = client.acked_version.max(version);
        keys.iter().for_each(|key| {
            client.refusals.remove(key);
        });
        client.refusals.extend(refusals);
    }

    /// Records the result of a registration. `refused` is the reason if it was rejected.
    pub fn set_registration(&mut self, stream: u64, zone: &str, refused: Option<String>) {
        if let Some(client) = self.by_stream(stream) {
            zone.clone_into(&mut client.zone);
            client.registration_refused = refused;
            client.has_left = false;
        }
    }

    /// Records that the stream of an ambient pod has withdrawn its registration. Returns the name of the pod.
    pub fn set_left(&mut self, stream: u64) -> Option<&str> {
        let client = self.by_stream(stream)?;
        client.has_left = true;
        Some(&client.name)
    }

    /// Removes a sidecar that has ended for good. If its stream still seems open, it is removed with that stream.
    pub fn forget_proxy(&mut self, name: &str) {
        let is_gone = |client: &mut Client| {
            client.has_left |= client.role == Role::Proxy && client.name == name;
            client.has_left && !client.connected
        };
        for (_, client) in self.by_name.extract_if(.., |_, client| is_gone(client)) {
            self.streams.remove(&client.stream);
        }
    }

    /// Records the roots and the issuer that a client reports.
    pub fn set_trust(&mut self, stream: u64, report: &TrustReport) {
        if let Some(client) = self.by_stream(stream) {
            let mut roots: Vec<_> = report.roots.iter().copied().take(MAX_REPORTED_ROOTS).collect();
            roots.sort_unstable();
            client.trust = Some(Arc::new(TrustReport { roots, issuer: report.issuer }));
        }
    }

    /// Marks the client of a closed stream as disconnected. Times are in milliseconds.
    pub fn disconnect(&mut self, stream: u64, now: u64) {
        // Nobody misses a pod that has left the mesh.
        if self.by_stream(stream).is_some_and(|client| client.has_left) {
            self.remove(stream);
        } else if let Some(client) = self.by_stream(stream) {
            client.connected = false;
            client.disconnected_at = now;
            client.unacked.clear();
        }
    }

    /// Removes clients that have been disconnected for [`RETENTION_MS`].
    pub fn tick(&mut self, now: u64) {
        let is_listed = |client: &Client| client.disconnected_for(now) < RETENTION_MS;
        for (_, client) in self.by_name.extract_if(.., |_, client| !is_listed(client)) {
            self.streams.remove(&client.stream);
        }
    }

    /// Removes the client of a stream immediately.
    pub fn remove(&mut self, stream: u64) {
        if let Some(key) = self.streams.remove(&stream) {
            self.by_name.remove(&key);
        }
    }

    /// Returns the connected clients with their streams.
    pub fn connected(&self) -> impl Iterator<Item = (u64, &Client)> {
        self.by_name.values().filter(|client| client.connected).map(|client| (client.stream, client))
    }

    /// Returns true while a stream is the current one of a client.
    pub(crate) fn is_connected(&self, stream: u64) -> bool {
        self.streams.get(&stream).and_then(|key| self.by_name.get(key)).is_some_and(|client| client.connected)
    }

    /// Returns the open streams of a workload. An ambient pod has one for each node proxy that serves it.
    pub(crate) fn streams_of(&self, name: &str, identity: &SpiffeId) -> Vec<u64> {
        let first: ClientKey = (Role::Proxy, identity.namespace().to_owned(), name.to_owned(), None);
        let clients = self.by_name.range(first..).map(|(_, client)| client);
        let named = clients.take_while(|client| client.role == Role::Proxy && client.name == name);
        named.filter(|client| client.connected && client.identity == *identity).map(|client| client.stream).collect()
    }

    /// Returns all clients, including disconnected ones. Of several streams for one ambient pod, it returns the newest of
    /// those that serve it.
    pub fn iter(&self) -> impl Iterator<Item = &Client> {
        let rank = |client: &Client| (client.connected, !client.has_left, client.stream);
        let mut all = self.by_name.iter().peekable();
        std::iter::from_fn(move || {
            let ((role, namespace, name, _), mut best) = all.next()?;
            while let Some((_, other)) = all.next_if(|(key, _)| key.0 == *role && key.1 == *namespace && key.2 == *name)
            {
                best = if rank(other) > rank(best) { other } else { best };
            }
            Some(best)
        })
    }

    /// Returns the rows of the API. That of an ambient pod says whether its node proxy has the configuration.
    #[must_use]
    pub fn rows(&self) -> Vec<Client> {
        let row = |client: &Client| {
            let mut row = client.clone();
            match self.configured_by(client) {
                Some(_) if client.served_by.is_none() => {}
                Some(proxy) => {
                    row.connected &= proxy.connected;
                    row.sent_version = proxy.sent_version;
                    row.acked_version = proxy.acked_version;
                    row.refusals.extend(proxy.refusals.clone());
                }
                None => row.connected = false,
            }
            row
        };
        self.iter().map(row).collect()
    }

    /// Returns true if a client has accepted all configuration that it was sent.
    #[must_use]
    pub fn is_in_sync(&self, client: &Client) -> bool {
        let has_all = |client: &Client| {
            client.connected && client.acked_version >= client.sent_version && client.refusals.is_empty()
        };
        has_all(client) && self.configured_by(client).is_some_and(has_all)
    }

    /// Returns the client that gets the configuration for a client: itself, or the node proxy of an ambient pod.
    fn configured_by<'a>(&'a self, client: &'a Client) -> Option<&'a Client> {
        let Some(proxy) = &client.served_by else { return Some(client) };
        self.by_name.get(&(Role::NodeProxy, SYSTEM_NAMESPACE.to_owned(), proxy.clone(), None))
    }

    /// Returns the client of a stream.
    pub fn by_stream(&mut self, stream: u64) -> Option<&mut Client> {
        self.by_name.get_mut(self.streams.get(&stream)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_resource_is_listed_until_the_client_accepts_it() {
        let mut clients = Clients::default();
        let id: SpiffeId = "spiffe://east.mesh.test/ns/shop/sa/a".parse().unwrap();
        clients.connect(1, Role::Proxy, "a-1", id.clone(), None);
        clients.update_sent(1, 1, 10, vec!["mesh".into(), "service/shop/a".into()]);
        clients.update_acked(1, 1, vec![("service/shop/a".into(), "no".into())]);
        assert_eq!(clients.iter().next().unwrap().refusals.len(), 1);
        assert_eq!(clients.iter().next().unwrap().acked_version, 10);
        clients.update_sent(1, 2, 11, vec!["service/shop/a".into()]);
        clients.update_acked(1, 2, vec![]);
        assert!(clients.iter().next().unwrap().refusals.is_empty());
        clients.connect(2, Role::Proxy, "a-1", id, None);
        clients.disconnect(1, 5);
        clients.remove(1);
        clients.tick(RETENTION_MS * 2);
        assert!(clients.iter().next().unwrap().connected, "the newer stream holds the name");
        clients.disconnect(2, 5);
        clients.tick(RETENTION_MS * 2);
        assert!(clients.iter().next().is_none() && clients.by_stream(2).is_none() && clients.streams.is_empty());
    }

    #[test]
    fn a_forgotten_sidecar_is_listed_only_while_its_stream_is_open() {
        let mut clients = Clients::default();
        for (stream, name) in [(1, "closed"), (2, "open"), (3, "missing")] {
            clients.connect(stream, Role::Proxy, name, "spiffe://east.mesh.test/ns/shop/sa/a".parse().unwrap(), None);
        }
        clients.disconnect(1, 0);
        clients.disconnect(3, 0);
        clients.forget_proxy("closed");
        clients.forget_proxy("open");
        assert_eq!(clients.iter().count(), 2);
        clients.disconnect(2, 0);
        assert_eq!(Vec::from_iter(clients.iter().map(|client| client.name.as_str())), ["missing"]);
    }

    #[test]
    fn an_ambient_pod_has_one_row_with_the_versions_of_the_node_proxy_that_serves_it() {
        let mut clients = Clients::default();
        let id = |account: &str| format!("spiffe://east.mesh.test/ns/{account}").parse::<SpiffeId>().unwrap();
        for (stream, proxy) in [(10, "proxy.b"), (20, "proxy.a")] {
            clients.connect(stream, Role::NodeProxy, proxy, id("isthmus-system/sa/node"), None);
            clients.update_sent(stream, 1, stream, vec![]);
            clients.connect(stream + 1, Role::Proxy, "cart.shop", id("shop/sa/cart"), Some(proxy.into()));
        }
        let pods = |clients: &Clients| {
            let rows = clients.rows().into_iter().filter_map(|row| Some((row.served_by?, row.sent_version)));
            Vec::from_iter(rows.map(|(proxy, sent)| format!("{proxy} {sent}")))
        };
        assert_eq!(pods(&clients), ["proxy.a 20"]);
        assert!(!clients.is_in_sync(clients.iter().next().unwrap()));
        clients.disconnect(21, 0);
        assert_eq!(pods(&clients), ["proxy.b 10"]);
        clients.tick(RETENTION_MS);
        clients.set_left(11);
        clients.disconnect(11, RETENTION_MS);
        assert_eq!(pods(&clients), [""; 0]);
    }
}
