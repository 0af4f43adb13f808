//! Applies `defaultServiceExportTo` of the mesh configuration and its siblings.
//!
//! Istio's objects without an `exportTo` get the default before the compiler sees them, so no reader of that field can
//! miss it. Services get theirs in `visibility`, because an imported service has no object.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use isthmus_mesh::telemetry::MeshConfig;

use super::hosts;
use crate::resource::{Body, Files, Object, ParsedFile};

/// The `exportTo` of objects that have none. An empty list stands for all namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExportDefaults {
    pub(crate) services: Vec<String>,
    virtual_services: Vec<String>,
    destination_rules: Vec<String>,
}

impl ExportDefaults {
    pub(crate) fn new(config: &MeshConfig) -> Self {
        let of_rules = &config.default_destination_rule_export_to;
        Self {
            services: normalize(&config.default_service_export_to),
            virtual_services: normalize(&config.default_virtual_service_export_to),
            // Istio restricts DestinationRules only for a default with ".". Under "~" they must keep their TLS settings.
            destination_rules: if of_rules.iter().any(|entry| entry == ".") { normalize(of_rules) } else { vec![] },
        }
    }

    /// Returns the object with its default. An object that needs none stays the same allocation.
    fn apply(&self, object: &Arc<Object>) -> Arc<Object> {
        let default = match &object.body {
            Body::ServiceEntry(_) => self.services.as_slice(),
            Body::VirtualService(_) => self.virtual_services.as_slice(),
            // A rule with a selector is only for its own namespace anyway.
            Body::DestinationRule(rule) if rule.workload_selector.is_none() => self.destination_rules.as_slice(),
            _ => &[],
        };
        if default.is_empty() || !hosts::export_to(object).is_empty() {
            return Arc::clone(object);
        }
        let mut copy = Object::clone(object);
        match &mut copy.body {
            Body::ServiceEntry(spec) => spec.export_to = default.to_vec(),
            Body::VirtualService(spec) => spec.export_to = default.to_vec(),
            Body::DestinationRule(spec) => spec.export_to = default.to_vec(),
            _ => {}
        }
        Arc::new(copy)
    }
}

/// Resolves entries that contradict each other. In Istio's defaults, `.` overrides `*`, and both override `~`.
fn normalize(entries: &[String]) -> Vec<String> {
    match [".", "*", "~"].into_iter().find(|sign| entries.iter().any(|entry| entry.as_str() == *sign)) {
        Some("*") => vec![],
        Some("~") => vec!["~".into()],
        _ => entries.iter().filter(|entry| !["*", "~"].contains(&entry.as_str())).cloned().collect(),
    }
}

/// The files with the defaults in their objects. An update reads only the changed files, unless the defaults change.
#[derive(Clone, Debug, Default)]
pub(crate) struct DefaultedFiles {
    written: Arc<Files>,
    defaulted: Arc<Files>,
    defaults: ExportDefaults,
    /// The defaults of each file that has a mesh configuration. The first file counts.
    by_file: BTreeMap<String, ExportDefaults>,
}

impl DefaultedFiles {
    /// Takes over a new version of all files. `config` counts if no file has a mesh configuration.
    pub(crate) fn update(&mut self, files: &Arc<Files>, config: &MeshConfig) -> Arc<Files> {
        let mut previous = std::mem::replace(&mut self.written, Arc::clone(files));
        for (name, _) in files.changes_since(&previous, Arc::ptr_eq) {
            self.by_file.remove(name);
            self.by_file.extend(files.get(name).and_then(|file| defaults_in(file)).map(|own| (name.clone(), own)));
        }
        let defaults = self.by_file.values().next().cloned().unwrap_or_else(|| ExportDefaults::new(config));
        if defaults != self.defaults {
            self.defaults = defaults;
            self.defaulted = Arc::default();
            previous = Arc::default();
        }
        if self.defaults == ExportDefaults::default() {
            return Arc::clone(files);
        }
        for (name, _) in files.changes_since(&previous, Arc::ptr_eq) {
            self.update_file(name, &previous);
        }
        Arc::clone(&self.defaulted)
    }

    fn update_file(&mut self, name: &str, previous: &Files) {
        let defaulted = Arc::make_mut(&mut self.defaulted);
        let old_results = defaulted.remove(name).unwrap_or_default();
        let Some(written) = self.written.get(name) else { return };
        // An unchanged object keeps its copy, so that nothing is compiled again for it.
        let old_objects = previous.get(name).cloned().unwrap_or_default();
        let known: HashMap<_, _> = old_objects.iter().map(Arc::as_ptr).zip(old_results.iter()).collect();
        let mut file = ParsedFile::default();
        for (object, line) in written.iter().zip(written.lines()) {
            let result = known.get(&Arc::as_ptr(object)).copied();
            file.push(*line, result.map_or_else(|| self.defaults.apply(object), Arc::clone));
        }
        defaulted.insert(name.to_owned(), Arc::new(file));
    }
}

fn defaults_in(file: &ParsedFile) -> Option<ExportDefaults> {
    file.iter().find_map(|object| match &object.body {
        Body::MeshConfig(config) => Some(ExportDefaults::new(config)),
        _ => None,
    })
}
