//! Turns what the leader publishes into what a peer publishes, by swapping their names. So a peer sends as much as a real
//! cluster of the measured release does.

use anyhow::Result;
use isthmus_dashboard::summary::{Content, Part, internal::ClusterSummary};
use isthmus_wire::federation::SignedStatement;

/// All names have one length, so that they can be swapped inside encoded messages. The leader has the index 0.
pub fn cluster_name(index: u8) -> String {
    format!("cluster-{index:03}")
}

fn swap_names(bytes: &[u8], peer: &str) -> Vec<u8> {
    let leader = cluster_name(0);
    let mut swapped = Vec::with_capacity(bytes.len());
    // A name is text, and searching text is fast also in an unoptimised build.
    for chunk in bytes.utf8_chunks() {
        let pieces: Vec<_> = chunk.valid().split(&leader).map(|piece| piece.replace(peer, &leader)).collect();
        swapped.extend_from_slice(pieces.join(peer).as_bytes());
        swapped.extend_from_slice(chunk.invalid());
    }
    swapped
}

/// Returns the statement as that of a peer, which has yet to sign it.
pub fn statement(of_leader: &SignedStatement, peer: &str) -> SignedStatement {
    SignedStatement {
        cluster: peer.to_owned(),
        key: of_leader.key.replace(&of_leader.cluster, peer),
        content: swap_names(&of_leader.content, peer),
        extension: swap_names(&of_leader.extension, peer),
        ..of_leader.clone()
    }
}

/// Renews the parts of a peer's summary in which the leader's summaries `old` and `new` differ.
pub fn summary(of_peer: &mut ClusterSummary, old: &ClusterSummary, new: &ClusterSummary, peer: &str) -> Result<()> {
    part(&mut of_peer.status, &old.status, &new.status, peer)?;
    part(&mut of_peer.traffic, &old.traffic, &new.traffic, peer)?;
    part(&mut of_peer.catalog, &old.catalog, &new.catalog, peer)?;
    part(&mut of_peer.config, &old.config, &new.config, peer)?;
    part(&mut of_peer.trust, &old.trust, &new.trust, peer)
}

fn part<T: Content>(of_peer: &mut Part<T>, old: &Part<T>, new: &Part<T>, peer: &str) -> Result<()> {
    // Successive summaries share the parts that have not changed.
    if !std::ptr::eq::<T>(&**old, &**new) {
        *of_peer = Part::new(T::from_bytes(&swap_names(&new.to_bytes(), peer))?);
    }
    Ok(())
}
