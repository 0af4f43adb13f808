//! What only the control plane needs of a compilation.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::model::internal::InboundPools;

use super::Compilation;

#[doc(hidden)]
impl Compilation {
    /// Returns the inbound pools of the Sidecar objects, by the `origin` of their scope. `None`: no object has any.
    #[must_use]
    pub fn inbound_pools(&self) -> Option<&Arc<BTreeMap<String, InboundPools>>> {
        self.shared_objects.inbound_pools()
    }
}
