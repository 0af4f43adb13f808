//! Ways to compile, and to look at a compilation, that the reconciler does not need.

use std::collections::BTreeSet;

use isthmus_config::resource::Body;
use isthmus_mesh::{
    model::{Resource, Service},
    name::ServiceName,
};

use crate::{
    objects::SourceSnapshot,
    reconciler::compiler::{CompileInputs, Compiled, Compiler},
};

#[doc(hidden)]
impl Compiled {
    /// Returns the services among the resources.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.resources.with_prefix("service/").filter_map(|(_, resource)| match resource.as_ref() {
            Resource::Service(service) => Some(service),
            _ => None,
        })
    }

    /// Returns the services that have endpoints in this cluster.
    #[must_use]
    pub fn services_with_local_endpoints(&self) -> BTreeSet<&ServiceName> {
        let local = self.resources.with_prefix("endpoints/").filter_map(|(_, resource)| match resource.as_ref() {
            Resource::Endpoints(endpoints) if !endpoints.local.is_empty() => Some(&endpoints.service),
            _ => None,
        });
        local.collect()
    }
}

#[doc(hidden)]
impl Compiler {
    /// Compiles new inputs.
    pub fn compile(&mut self, inputs: &CompileInputs<'_>) -> Compiled {
        self.compile_postponing(inputs, &|_, _| false)
    }
}

/// Returns `namespace/name` of each local FailoverPolicy.
pub fn failover_policy_names(sources: &SourceSnapshot) -> impl Iterator<Item = String> {
    let objects = sources.objects.values().flat_map(|objects| objects.iter());
    let policies = objects.filter(|object| matches!(object.body, Body::FailoverPolicy(_)));
    policies.map(|object| format!("{}/{}", object.metadata.namespace, object.metadata.name))
}
