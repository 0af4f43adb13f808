//! The addresses at which members reach each other, and the join entry that contains them.

use std::collections::BTreeSet;

use isthmus_types::statement::GatewayAddresses;
use isthmus_wire::federation::MemberRecord;

use super::Member;

/// Returns the addresses in their order, each once.
fn distinct<'a>(addresses: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    addresses.filter(|address| seen.insert(*address)).cloned().collect()
}

impl Member {
    /// Returns the addresses at which other members reach this one. They come from the first of these sources that has
    /// any: the configuration, the cluster's current information, the request that bootstrapped or joined this member,
    /// and its join entry.
    fn advertised_addresses(&self) -> Vec<String> {
        let gateways = self.store.gateway_addresses(self.cluster()).gateways;
        // Others try each of these addresses with both carriers, so those for UDP help where TCP is closed.
        let current = distinct(gateways.tcp.iter().chain(&gateways.udp));
        let requested = self.default_advertise.lock().clone();
        let sources = [self.config.advertise.clone(), current, requested];
        let join_entry = || self.store.members().into_iter().find(|record| record.cluster == self.cluster());
        sources
            .into_iter()
            .find(|addresses| !addresses.is_empty())
            .or_else(|| join_entry().map(|record| record.addresses))
            .unwrap_or_default()
    }

    /// Returns the addresses at which to dial a member: those that an operator has given, those that its cluster has
    /// published for its gateways, that of the last session, and those in its join entry, which may be out of date.
    pub(super) fn dial_addresses(&self, record: &MemberRecord) -> GatewayAddresses {
        let published = self.store.gateway_addresses(&record.cluster);
        let given = self.address_hints.current(record, &published);
        // If a cluster publishes a wrong address, a member without an open port could otherwise never hear the correction.
        let last = self.address_hints.last_reached.lock().get(&record.cluster).cloned();
        let around =
            |published: &[String]| distinct(given.iter().chain(published).chain(&last).chain(&record.addresses));
        GatewayAddresses { udp: around(&published.gateways.udp), tcp: around(&published.gateways.tcp) }
    }

    /// Returns the addresses of a member for people. Those in its join entry count only if no others are known.
    pub(super) fn current_addresses(&self, record: &MemberRecord) -> Vec<String> {
        let published = self.store.gateway_addresses(&record.cluster);
        let given = self.address_hints.current(record, &published);
        let current = distinct(given.iter().chain(&published.gateways.tcp).chain(&published.gateways.udp));
        if current.is_empty() { record.addresses.clone() } else { current }
    }

    /// Sets the addresses to advertise if the configuration has none.
    pub(crate) fn set_default_advertise(&self, addresses: Vec<String>) {
        *self.default_advertise.lock() = addresses;
    }

    /// Returns the join entry of this cluster, for the issuer to countersign.
    pub(crate) fn local_record(&self, issuer: &str, raft_id: u64) -> MemberRecord {
        let domain = self.config.common.cluster.trust_domain(&self.config.common.mesh);
        let roots = self.identity.trust().roots(&domain).iter().map(|root| root.to_vec()).collect();
        MemberRecord {
            cluster: self.cluster().to_owned(),
            federation_key: self.signing_key().public(),
            roots,
            addresses: self.advertised_addresses(),
            raft_id,
            issuer: issuer.to_owned(),
            trust_domain: domain.to_string(),
            ..MemberRecord::default()
        }
    }
}
