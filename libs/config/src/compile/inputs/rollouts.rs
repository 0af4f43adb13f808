//! Which Canaries and Rollouts concern a service.

use std::sync::Arc;

use isthmus_mesh::name::ServiceName;

use super::located::Located;
use crate::resource::{
    Body, Object,
    rollout::{MANAGED_BY_ANNOTATION, POD_HASH_LABEL, Rollout},
};

/// Returns the Canary or Rollout that an object is.
pub(crate) fn of(object: &Object) -> Option<&Rollout> {
    match &object.body {
        Body::Rollout(rollout) => Some(rollout),
        _ => None,
    }
}

/// Returns true if a rollout is among the [`Rollouts`] of a service, which has these objects.
pub(crate) fn concerns(rollout: &Rollout, name: &ServiceName, objects: &[Located]) -> bool {
    is_called_at(rollout, name, objects) || rollout.parts().any(|part| part == name.name())
}

/// Returns true if clients reach the workload of a rollout by calling a service, which has these objects. A Rollout need
/// not name that Service, so its DestinationRule and the labels of its pods count too.
fn is_called_at(rollout: &Rollout, name: &ServiceName, objects: &[Located]) -> bool {
    if rollout.service.as_deref() == Some(name.name()) {
        return true;
    }
    let leads_to_pods = |located: &Located| match &located.object.body {
        Body::Service(spec) => {
            let mut selector = spec.selector.iter().filter(|(label, _)| *label != POD_HASH_LABEL).peekable();
            selector.peek().is_some() && selector.all(|(label, value)| rollout.pod_labels.get(label) == Some(value))
        }
        Body::DestinationRule(_) => names_rule(rollout, name, located),
        _ => false,
    };
    objects.iter().any(leads_to_pods) && rollout.parts().all(|part| part != name.name())
}

fn names_rule(rollout: &Rollout, service: &ServiceName, rule: &Located) -> bool {
    rollout.destination_rule.as_ref() == Some(&rule.object.metadata.name) && rule.namespace() == service.namespace()
}

/// What rollouts have to do with one service. The default is nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rollouts {
    /// Those whose workload clients reach by calling the service: first those that name it, and then by name.
    pub(crate) called: Vec<Arc<Object>>,
    /// The one that moves traffic between this Service and another.
    pub(crate) part_of: Option<Arc<Object>>,
    /// True if a Rollout moves traffic between its subsets.
    pub(crate) has_managed_subsets: bool,
}

impl Rollouts {
    /// `objects` are those for the service, and `of_namespace` the Canaries and Rollouts of its namespace.
    pub(crate) fn new<'a>(
        name: &ServiceName,
        objects: &[Located],
        of_namespace: impl Iterator<Item = &'a Arc<Object>>,
    ) -> Self {
        let rules = || objects.iter().filter(|located| matches!(located.object.body, Body::DestinationRule(_)));
        let is_annotated = rules().any(|rule| rule.object.metadata.annotations.contains_key(MANAGED_BY_ANNOTATION));
        let mut found = Self { has_managed_subsets: is_annotated, ..Self::default() };
        for object in of_namespace {
            let Some(rollout) = of(object) else { continue };
            if is_called_at(rollout, name, objects) {
                found.called.push(Arc::clone(object));
            }
            if found.part_of.is_none() && rollout.parts().any(|part| part == name.name()) {
                found.part_of = Some(Arc::clone(object));
            }
            found.has_managed_subsets |= rules().any(|rule| names_rule(rollout, name, rule));
        }
        found.called.sort_by_cached_key(|object| {
            let names_it = of(object).is_some_and(|rollout| rollout.service.as_deref() == Some(name.name()));
            (!names_it, object.metadata.name.clone())
        });
        found
    }

    /// Returns true if a route may lead to the service as a destination that a rollout manages.
    pub(crate) fn is_managed(&self) -> bool {
        self.part_of.is_some() || self.has_managed_subsets
    }
}
