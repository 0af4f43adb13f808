//! The states of the exploration. Worlds that no sequence of steps can tell apart are one state.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use super::{cluster::FIRST_NONCE, world::World};

/// A world whose hash, by which the checker recognises a state, does not depend on the values of its nonces.
///
/// Rounds, tickets and challenges are only compared for equality, and each new one differs from all earlier ones.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct State(pub(super) World);

impl From<World> for State {
    fn from(mut world: World) -> Self {
        // A restore is not free, so nothing will read these backups.
        if world.budget == 0 {
            for cluster in world.clusters.iter_mut().filter(|cluster| !cluster.backups.is_empty()) {
                Arc::make_mut(cluster).backups.clear();
            }
        }
        Self(world)
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash(&mut Renumbering { hasher, nonces: vec![] });
    }
}

/// Numbers the nonces in the order of their first appearance.
struct Renumbering<'a, H> {
    hasher: &'a mut H,
    nonces: Vec<u64>,
}

impl<H: Hasher> Hasher for Renumbering<'_, H> {
    fn write_u64(&mut self, value: u64) {
        if value < FIRST_NONCE {
            return self.hasher.write_u64(value);
        }
        let position = self.nonces.iter().position(|nonce| *nonce == value).unwrap_or_else(|| {
            self.nonces.push(value);
            self.nonces.len() - 1
        });
        self.hasher.write_u64(FIRST_NONCE + position as u64);
    }

    fn write(&mut self, bytes: &[u8]) {
        self.hasher.write(bytes);
    }

    fn finish(&self) -> u64 {
        self.hasher.finish()
    }
}
