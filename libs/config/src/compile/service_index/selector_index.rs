//! The services by their selectors, so that a changed workload finds its services without asking each one.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::ServiceName;

use crate::compile::{inputs::workload_changes::Changed, service::compiled_service::CompiledService};

/// The services whose selectors have the same label names, by the values of these labels.
type ByValues = BTreeMap<Vec<String>, BTreeSet<ServiceName>>;

/// Services by the namespace of their workloads, and then by the label names in their selector. Services of one chart
/// share the names, so a namespace has few such lists, however many services it has.
#[derive(Clone, Debug, Default)]
pub(crate) struct SelectorIndex(BTreeMap<String, BTreeMap<Vec<String>, ByValues>>);

/// Where a service is in the index.
struct Place<'a> {
    namespace: &'a str,
    names: Vec<String>,
    values: Vec<String>,
}

impl SelectorIndex {
    pub(crate) fn insert(&mut self, name: &ServiceName, service: &CompiledService) {
        for Place { namespace, names, values } in places(service) {
            let by_values = self.0.entry(namespace.to_owned()).or_default().entry(names).or_default();
            by_values.entry(values).or_default().insert(name.clone());
        }
    }

    pub(crate) fn remove(&mut self, name: &ServiceName, service: &CompiledService) {
        for Place { namespace, names, values } in places(service) {
            let Some(by_names) = self.0.get_mut(namespace) else { continue };
            let Some(by_values) = by_names.get_mut(&names) else { continue };
            if by_values.get_mut(&values).is_some_and(|services| services.remove(name) && services.is_empty()) {
                by_values.remove(&values);
            }
            if by_values.is_empty() {
                by_names.remove(&names);
            }
            if by_names.is_empty() {
                self.0.remove(namespace);
            }
        }
    }

    /// Returns the services of which the changed workloads of a namespace may be endpoints, or may have been.
    pub(crate) fn selecting(&self, namespace: &str, changed: &Changed) -> BTreeSet<&ServiceName> {
        let Some(by_names) = self.0.get(namespace) else { return BTreeSet::new() };
        let Some(changed) = changed else { return by_names.values().flat_map(BTreeMap::values).flatten().collect() };
        let mut services = BTreeSet::new();
        for (names, by_values) in by_names {
            let values = changed.iter().filter_map(|workload| {
                names.iter().map(|name| workload.labels.get(name).cloned()).collect::<Option<Vec<_>>>()
            });
            let values: BTreeSet<_> = values.collect();
            services.extend(values.iter().filter_map(|values| by_values.get(values)).flatten());
        }
        services
    }
}

/// A place without labels stands for every workload of its namespace. A Service without a selector has such a place,
/// because its EndpointSlices may name any address, and so has a ServiceEntry.
fn places(service: &CompiledService) -> Vec<Place<'_>> {
    let Some(draft) = &service.draft else { return vec![] };
    if !draft.defined {
        let namespaces = draft.host.workload_namespaces.iter();
        return namespaces.map(|namespace| Place { namespace, names: vec![], values: vec![] }).collect();
    }
    let (names, values) = draft.selector.clone().into_iter().unzip();
    vec![Place { namespace: service.service.name.namespace(), names, values }]
}
