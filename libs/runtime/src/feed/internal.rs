//! Hands out the [further kinds](isthmus_mesh::feed::internal::further) by their type. Only the crates of Isthmus use this, and it
//! may change.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::feed::internal::further::{self, FurtherKind};

use super::{Body, Updates};

/// All resources of further kinds that a client has. Clones share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FurtherResources(Arc<BTreeMap<String, Body>>);

impl FurtherResources {
    /// Reads the resource of a kind for a namespace. `None` as `namespace` asks for the one that all namespaces get.
    #[must_use]
    pub fn get<K: FurtherKind>(&self, namespace: Option<&str>) -> Option<K> {
        // The feed has read it before it delivered it, so an error is not expected.
        further::decode(&self.0.get(&further::key::<K>(namespace))?.json()).ok()
    }

    /// Returns all of them as control encoded them, including the kinds that this build does not know.
    pub fn bodies(&self) -> impl Iterator<Item = &Body> {
        self.0.values()
    }
}

/// Of two bodies with one key, the later one counts.
impl FromIterator<Body> for FurtherResources {
    fn from_iter<I: IntoIterator<Item = Body>>(bodies: I) -> Self {
        let mut by_key = BTreeMap::new();
        by_key.extend(bodies.into_iter().map(|body| (body.key().to_owned(), body)));
        Self(Arc::new(by_key))
    }
}

#[doc(hidden)]
impl Updates {
    /// Returns the resources of further kinds that are in force with the last update.
    #[must_use]
    pub fn further(&self) -> &FurtherResources {
        &self.further
    }
}
