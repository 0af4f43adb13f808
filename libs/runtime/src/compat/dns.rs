//! What earlier releases offered for the DNS server.

use std::{net::IpAddr, sync::Arc};

use crate::dns::zone::{CLUSTERSET_DOMAIN, HostTable};

/// The domains that the mesh answers in a cluster with the default domain.
pub const DOMAINS: [&str; 2] = [CLUSTERSET_DOMAIN, "svc.cluster.local"];

#[doc(hidden)]
impl HostTable {
    /// As [`Self::with_shared_external`], with a copy of the hosts.
    #[must_use]
    pub fn with_external(self, hosts: impl IntoIterator<Item = (String, Vec<IpAddr>)>) -> Self {
        self.with_shared_external(Arc::new(hosts.into_iter().collect()))
    }
}
