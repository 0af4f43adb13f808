//! The proxies and gateways that subscribe to the feed, with the versions that each was sent, acknowledged and
//! rejected. The API and the CLI show them; the feed does not depend on them.
//!
//! A client that disconnected is listed as not connected for [`RETENTION_MS`], so that an operator can see that it is
//! missing.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use isthmus_core::name::SpiffeId;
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
    /// A sidecar.
    Proxy,
    /// A gateway.
    Gateway,
    /// The agent that captures the traffic of a node's pods.
    NodeAgent,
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

/// Role, namespace and name of a client.
type ClientKey = (Role, String, String);

/// All clients.
#[derive(Debug, Default)]
pub struct Clients {
    by_name: BTreeMap<ClientKey, Client>,
    /// The client of each stream. A new stream of the same client takes its place.
    streams: HashMap<u64, ClientKey>,
}

impl Clients {
    /// Adds a client, or replaces its earlier stream.
    pub fn connect(&mut self, stream: u64, role: Role, name: &str, identity: SpiffeId) {
        let key = (role, identity.namespace().to_owned(), name.to_owned());
        let refused = self.by_name.get(&key).and_then(|old| old.registration_refused.clone());
        let client = Client {
            name: name.to_owned(),
            role,
            identity,
            connected: true,
            sent_version: 0,
            acked_version: 0,
            refusals: BTreeMap::new(),
            registration_refused: refused,
            zone: String::new(),
            certificate_expires_ms: None,
            trust: None,
            stream,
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
        if let Some(client) = self.by_stream(stream) {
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

    /// Returns all clients, including disconnected ones.
    pub fn iter(&self) -> impl Iterator<Item = &Client> {
        self.by_name.values()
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
        clients.connect(1, Role::Proxy, "a-1", id.clone());
        clients.update_sent(1, 1, 10, vec!["mesh".into(), "service/shop/a".into()]);
        clients.update_acked(1, 1, vec![("service/shop/a".into(), "no".into())]);
        assert_eq!(clients.iter().next().unwrap().refusals.len(), 1);
        assert_eq!(clients.iter().next().unwrap().acked_version, 10);
        clients.update_sent(1, 2, 11, vec!["service/shop/a".into()]);
        clients.update_acked(1, 2, vec![]);
        assert!(clients.iter().next().unwrap().refusals.is_empty());
        clients.connect(2, Role::Proxy, "a-1", id);
        clients.disconnect(1, 5);
        clients.remove(1);
        clients.tick(RETENTION_MS * 2);
        assert!(clients.iter().next().unwrap().connected, "the newer stream holds the name");
        clients.disconnect(2, 5);
        clients.tick(RETENTION_MS * 2);
        assert!(clients.iter().next().is_none() && clients.by_stream(2).is_none() && clients.streams.is_empty());
    }
}
