//! The endpoints of a service by id, for its open UDP flows. A change of the service is indexed once, and each flow
//! then looks up only its own endpoint.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_mesh::{
    model::{Endpoint, EndpointState, UdpTargets},
    name::EndpointId,
};

/// The local endpoints of one service, with their UDP ports.
#[derive(Debug)]
pub struct UdpEndpoints {
    by_id: HashMap<EndpointId, (IpAddr, EndpointState)>,
    targets: Option<Arc<UdpTargets>>,
}

impl UdpEndpoints {
    pub(super) fn new<'a>(endpoints: impl Iterator<Item = &'a Endpoint>, targets: Option<Arc<UdpTargets>>) -> Self {
        let by_id = endpoints.map(|endpoint| (endpoint.id.clone(), (endpoint.address.ip(), endpoint.state))).collect();
        Self { by_id, targets }
    }

    /// Returns an endpoint's address for a UDP port of the service, and the endpoint's state.
    #[must_use]
    pub fn find(&self, endpoint: &EndpointId, port: u16) -> Option<(SocketAddr, EndpointState)> {
        let (ip, state) = self.by_id.get(endpoint)?;
        Some((SocketAddr::new(*ip, self.targets.as_ref()?.target(port, endpoint)?), *state))
    }
}
