//! The addresses at which the other clusters know this one. They learn new ones from the federation, so a cluster that
//! loses all of them as it moves is the only one that can tell what has happened.

use isthmus_mesh::statement::GatewayAddresses;

/// The addresses that this cluster published when it last heard another one through the federation.
#[derive(Debug, Default)]
pub struct KnownAddresses {
    addresses: GatewayAddresses,
    /// True if they differ from those on disk.
    changed: bool,
}

impl KnownAddresses {
    /// Restores those of the previous run.
    #[must_use]
    pub fn from_saved(addresses: GatewayAddresses) -> Self {
        Self { addresses, changed: false }
    }

    /// Records that the federation works while this cluster publishes these addresses.
    pub fn confirm(&mut self, published: &GatewayAddresses) {
        // A load balancer that is made anew has no address for a while.
        if !published.is_empty() && *published != self.addresses {
            self.addresses.clone_from(published);
            self.changed = true;
        }
    }

    /// Returns the known addresses if this cluster publishes none of them any more, and else nothing.
    #[must_use]
    pub fn former(&self, published: &GatewayAddresses) -> Vec<String> {
        let is_kept = |address| published.udp.contains(address) || published.tcp.contains(address);
        let is_any_kept = self.addresses.udp.iter().chain(&self.addresses.tcp).any(is_kept);
        if is_any_kept { vec![] } else { self.addresses.describe() }
    }

    /// Returns what to write to disk if it has changed since the last call.
    pub fn take_changed(&mut self) -> Option<&GatewayAddresses> {
        std::mem::take(&mut self.changed).then_some(&self.addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_has_moved_until_the_federation_works_at_its_new_address() {
        let at = |hosts: &[&str]| GatewayAddresses::udp_and_tcp(hosts.iter().map(|host| format!("{host}:1")).collect());
        let mut known = KnownAddresses::default();
        assert!(known.former(&at(&["old"])).is_empty());
        known.confirm(&at(&["old"]));
        known.confirm(&at(&[]));
        let mut restarted = KnownAddresses::from_saved(known.take_changed().unwrap().clone());
        assert!(restarted.former(&at(&["new", "old"])).is_empty());
        assert_eq!(restarted.former(&at(&["new"])), ["old:1"]);
        restarted.confirm(&at(&["new"]));
        assert!(restarted.former(&at(&["new"])).is_empty());
    }
}
