//! What a service declares, for the digest of its settings. The resources of the feed do not tell it, or not by the name
//! of the service.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{model::Resource, name::ServiceName};

use crate::{
    compile::Resources,
    resource::{Body, Object, kubernetes::TargetPort},
};

/// The pods and the ports that a Service leads to.
#[derive(Default)]
pub(super) struct Declared {
    pub(super) selector: BTreeMap<String, String>,
    /// Each port with the number or the name of the application's port.
    pub(super) targets: Vec<(u16, String)>,
}

impl Declared {
    /// Reads the Service objects of one name. Only files can have more than one.
    pub(super) fn by(services: &[Arc<Object>]) -> Self {
        let mut declared = Self::default();
        for object in services {
            let Body::Service(spec) = &object.body else { continue };
            declared.selector.clone_from(&spec.selector);
            declared.targets.extend(spec.ports.iter().map(|port| match port.target() {
                TargetPort::Number(number) => (port.port, number.to_string()),
                TargetPort::Name(name) => (port.port, name),
            }));
        }
        declared
    }
}

/// The routings for the callers of single namespaces, and for all others. Most services have none.
pub(super) type CallerRoutings = BTreeMap<ServiceName, Vec<Arc<Resource>>>;

pub(super) fn caller_routings(resources: &Resources) -> CallerRoutings {
    let mut routings = CallerRoutings::new();
    for (_, resource) in resources.with_prefix("caller-routing/") {
        if let Resource::CallerRouting(routing) = &**resource {
            routings.entry(routing.service.clone()).or_default().push(Arc::clone(resource));
        }
    }
    routings
}
