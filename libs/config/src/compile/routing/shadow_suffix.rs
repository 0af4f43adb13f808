//! Whether the copies for the mirrors of VirtualServices get `-shadow` behind their host.

use isthmus_mesh::model::HttpRoute;

use crate::compile::{
    Inputs,
    inputs::{local_objects::LocalObjects, mesh_config::mesh_config},
};

/// The setting `meshConfig.disableShadowHostSuffix`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShadowSuffix {
    is_disabled: bool,
}

impl ShadowSuffix {
    pub(crate) fn new(inputs: &Inputs<'_>, objects: &LocalObjects) -> Self {
        let config = mesh_config(objects, &mut vec![]).unwrap_or(&inputs.local_cluster.mesh_config);
        Self { is_disabled: config.disable_shadow_host_suffix }
    }

    /// Takes the suffix from the mirrors of these routes, if it is disabled.
    pub(crate) fn apply(self, routes: &mut [HttpRoute]) {
        if self.is_disabled {
            let mirrors =
                routes.iter_mut().flat_map(|route| &mut route.actions).flat_map(|actions| &mut actions.mirrors);
            mirrors.for_each(|mirror| mirror.shadow_suffix = false);
        }
    }
}
