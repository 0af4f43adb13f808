//! The state that a call turns to when all endpoints that it began with have failed.
//!
//! A call keeps the state of its start. A rolling update of a single replica may replace all endpoints meanwhile.

use std::sync::Arc;

use isthmus_mesh::model::Endpoint;

use super::{LocalPart, ServiceState, Snapshot};

impl Snapshot {
    /// Returns the current state of the same service or part, if it has a usable local endpoint that `old` lacks.
    pub(crate) fn successor(&self, old: &ServiceState) -> Option<Arc<ServiceState>> {
        // The state of one pod has the name of its service, whose other pods must not get the call.
        if old.pinned.is_some() || !old.service.name.is_kubernetes() {
            return None;
        }
        let mut state = self.routable(&old.service.name)?;
        if let Some(whole) = &old.whole {
            let subset = whole.part_subset.as_deref();
            let part = LocalPart { state: &state, subset, port: whole.part_port, whole_port: whole.port };
            state = self.part_state(&*self.routable(&whole.service)?, part)?;
        }
        let is_new = |endpoint: &Endpoint| !usable(old).any(|known| known.address == endpoint.address);
        let has_new_endpoint = usable(&state).any(is_new);
        has_new_endpoint.then_some(state)
    }
}

fn usable(state: &ServiceState) -> impl Iterator<Item = &Endpoint> {
    state.endpoints.local.iter().filter(|endpoint| endpoint.state.is_usable())
}
