//! Follows all other replicas of control, as Kubernetes lists them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use isthmus_ca::Ca;
use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{
    drain::{Drain, DrainTrigger},
    grpc,
    identity::Identity,
    tls::AllowedPeers,
};
use tokio::{sync::watch, task::JoinSet};

use super::follower::Follower;
use crate::{
    reconciler::{Handle, Input},
    tasks::SpawnBoxed,
};

/// The address of each replica by the name of its pod, this one included.
pub type ReplicaAddresses = BTreeMap<String, IpAddr>;

/// Follows the other replicas.
pub struct Peers {
    /// The name of this replica.
    pub name: String,
    /// The port of the feed, at which replicas reach each other.
    pub port: u16,
    /// The TLS identity of this replica.
    pub identity: Identity,
    /// The SPIFFE identity that all replicas have.
    pub control_identity: SpiffeId,
    /// The local reconciler.
    pub reconciler: Handle,
    /// The local CA.
    pub ca: Ca,
    /// All replicas. `None` until they are known.
    pub replicas: watch::Receiver<Option<ReplicaAddresses>>,
}

impl Peers {
    /// Follows until the drain.
    pub async fn run(mut self, drain: Drain) {
        let mut followed = BTreeMap::<(String, IpAddr), DrainTrigger>::new();
        let mut tasks = JoinSet::new();
        loop {
            let replicas = self.replicas.borrow_and_update().clone();
            if let Some(replicas) = replicas {
                let peers: Vec<_> = replicas.into_iter().filter(|(name, _)| *name != self.name).collect();
                if peers.is_empty() {
                    self.reconciler.send_local(Input::PeerState(None)).await;
                }
                followed.retain(|peer, trigger| {
                    let stays = peers.contains(peer);
                    if !stays {
                        trigger.drain("the replica was removed");
                    }
                    stays
                });
                for peer in peers {
                    followed.entry(peer).or_insert_with_key(|(name, address)| self.follow(name, *address, &mut tasks));
                }
            }
            tokio::select! {
                () = drain.draining() => break,
                Some(_) = tasks.join_next() => {}
                changed = self.replicas.changed() => if changed.is_err() { break },
            }
        }
    }

    fn follow(&self, peer: &str, address: IpAddr, tasks: &mut JoinSet<()>) -> DrainTrigger {
        tracing::info!(peer, %address, "following another replica of control");
        let (trigger, stopped) = Drain::pair();
        let address = SocketAddr::new(address, self.port);
        let follower = Follower {
            name: self.name.clone(),
            peer: peer.to_owned(),
            channel: grpc::channel(&self.identity, address, AllowedPeers::only(self.control_identity.clone())),
            reconciler: self.reconciler.clone(),
            ca: self.ca.clone(),
            streams: BTreeMap::new(),
        };
        tasks.spawn_boxed(follower.run(stopped));
        trigger
    }
}
