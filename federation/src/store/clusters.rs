//! Reads from the store how to reach a cluster and how to trust it: its addresses, its roots, and its wish for a vote.

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_types::statement::{Content, TrustBundle};
use isthmus_wire::federation::{MemberRecord, SignedStatement};

use super::{BUNDLE_KEY, PublishedAddresses, StatementStore};

/// Returns the roots in a trust bundle, if it is for the cluster's own trust domain.
fn roots_from_bundle(statement: &SignedStatement, record: &MemberRecord) -> Option<Vec<Vec<u8>>> {
    let Ok(Content::TrustBundle(TrustBundle { trust_domain, roots })) = serde_json::from_slice(&statement.content)
    else {
        return None;
    };
    let roots: Vec<_> = roots.iter().filter_map(|root| STANDARD.decode(root).ok()).collect();
    (trust_domain.as_str() == record.trust_domain && !roots.is_empty()).then_some(roots)
}

impl StatementStore {
    /// Returns the addresses of a cluster's gateways, through which its member is reached. They come from its latest
    /// cluster information, and are empty without one.
    #[must_use]
    pub fn gateway_addresses(&self, cluster: &str) -> PublishedAddresses {
        self.inner.lock().cards.get(cluster).map(|card| card.addresses.clone()).unwrap_or_default()
    }

    /// Returns true if a cluster has published that it wants no vote.
    pub(crate) fn declines_vote(&self, cluster: &str) -> bool {
        self.inner.lock().cards.get(cluster).is_some_and(|card| card.declines_vote)
    }

    /// Returns the clusters whose information names a release that cannot repair, or no release.
    pub(crate) fn clusters_before_repair(&self) -> Vec<String> {
        let inner = self.inner.lock();
        inner.cards.iter().filter(|(_, card)| card.is_before_repair).map(|(cluster, _)| cluster.clone()).collect()
    }

    /// Returns the root certificates of a member's trust domain, in DER. They come from its latest trust bundle, or
    /// else from its join entry.
    #[must_use]
    pub fn roots(&self, record: &MemberRecord) -> Vec<Vec<u8>> {
        let bundle = self.statement(&record.cluster, BUNDLE_KEY);
        let published = bundle.and_then(|bundle| roots_from_bundle(&bundle, record));
        published
            .unwrap_or_else(|| self.inner.lock().roots_at_join.get(&record.raft_id).unwrap_or(&record.roots).clone())
    }

    /// Trusts these roots of a member until its bundle arrives.
    pub(crate) fn set_roots_at_join(&self, raft_id: u64, roots: Vec<Vec<u8>>) {
        self.inner.lock().roots_at_join.insert(raft_id, roots);
    }

    /// Returns the entries of a cluster's latest trust bundle, among which are its revocation lists.
    #[must_use]
    pub fn bundle_entries(&self, cluster: &str) -> Vec<String> {
        let statement = self.statement(cluster, BUNDLE_KEY);
        match statement.and_then(|statement| serde_json::from_slice(&statement.content).ok()) {
            Some(Content::TrustBundle(bundle)) => bundle.roots,
            _ => vec![],
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_types::statement::{ClusterInfo, GatewayAddresses};
    use isthmus_wire::signing::FederationKey;

    use super::*;
    use crate::store::Ingested;

    #[test]
    fn gateway_addresses_come_from_the_latest_cluster_info() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let record = MemberRecord { cluster: "west".into(), federation_key: key.public(), ..MemberRecord::default() };
        let store = StatementStore::default();
        store.update_member("mesh", record);
        assert!(store.gateway_addresses("west").gateways.tcp.is_empty());
        let publish = |number: u64, udp: &str, tcp: &str| {
            let gateways = GatewayAddresses { udp: vec![udp.into()], tcp: vec![tcp.into()] };
            let content = Content::ClusterInfo(ClusterInfo { gateways, ..ClusterInfo::default() });
            store.ingest(&signed(&key, "west", &content, number))
        };
        assert_eq!(publish(1, "u.example:1", "t.example:1"), Ingested::Applied);
        assert_eq!(store.gateway_addresses("west").gateways.tcp, ["t.example:1"]);
        assert_eq!(publish(2, "u.example:1", "t.example:2"), Ingested::Applied);
        assert_eq!(store.gateway_addresses("west").gateways.tcp, ["t.example:2"]);
    }

    fn signed(key: &FederationKey, cluster: &str, content: &Content, number: u64) -> SignedStatement {
        let mut statement = SignedStatement {
            mesh: "mesh".into(),
            cluster: cluster.into(),
            key: content.key(),
            epoch: 1,
            number,
            content: serde_json::to_vec(content).unwrap(),
            ..SignedStatement::default()
        };
        key.sign(&mut statement);
        statement
    }

    #[test]
    fn roots_come_from_the_latest_trust_bundle_or_else_from_the_join_entry() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let record = MemberRecord {
            cluster: "east".into(),
            federation_key: key.public(),
            trust_domain: "east.mesh".into(),
            roots: vec![b"entered".to_vec()],
            raft_id: 1,
            ..MemberRecord::default()
        };
        let store = StatementStore::default();
        store.update_member("mesh", record.clone());
        let publish = |domain: &str, number: u64, root: &[u8]| {
            let trust_domain = domain.parse().unwrap();
            let roots = vec![STANDARD.encode(root)];
            let content = Content::TrustBundle(TrustBundle { trust_domain, roots });
            store.ingest(&signed(&key, "east", &content, number))
        };
        assert_eq!(store.roots(&record), [b"entered"]);
        assert_eq!(publish("east.mesh", 1, b"first"), Ingested::Applied);
        assert_eq!(publish("east.mesh", 2, b"second"), Ingested::Applied);
        assert_eq!(store.roots(&record), [b"second"]);
        // A bundle for the trust domain of another cluster has a valid signature, and is not used.
        assert_eq!(publish("west.mesh", 3, b"third"), Ingested::Applied);
        assert_eq!(store.roots(&record), [b"entered"]);
    }
}
