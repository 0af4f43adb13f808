//! Which direct tunnels a cluster should have now.

use isthmus_mesh::{name::ClusterName, statement::GatewayAddresses};

use super::Tunnels;
use crate::{demand, transport::Transport};

/// The most addresses of one cluster that are dialled with each transport.
const MAX_ADDRESSES: usize = 16;

/// What is dialled of one cluster.
#[derive(Debug)]
pub(crate) struct DialPlan {
    pub(crate) addresses: GatewayAddresses,
    /// The most tunnels to each address that its streams can use.
    pub(crate) tunnels: usize,
    /// The zones that each get one more tunnel.
    pub(crate) zones: Vec<String>,
}

impl Tunnels {
    /// Returns what should be dialled of a known cluster. `seed` chooses among its addresses.
    pub(crate) fn dial_plan(&self, cluster: &ClusterName, seed: u64) -> Option<DialPlan> {
        self.with(cluster, |peer| {
            let choose = |published: &[String], transport| {
                let all = published.get(..MAX_ADDRESSES).unwrap_or(published);
                if peer.is_unused() {
                    demand::standby_addresses(all, seed, |address| peer.failures.contains(transport, address))
                } else {
                    all.to_vec()
                }
            };
            let udp = choose(&peer.addresses.udp, Transport::Quic);
            let tcp = choose(&peer.addresses.tcp, Transport::Tcp);
            let zones = if peer.is_unused() { vec![] } else { peer.sought_zones.iter().cloned().collect() };
            DialPlan { addresses: GatewayAddresses { udp, tcp }, tunnels: peer.useful_tunnels(), zones }
        })
    }

    /// Ends when a plan may have changed since the last call. One task waits for this.
    pub(crate) async fn plans_changed(&self) {
        self.0.plans_changed.notified().await;
    }
}
