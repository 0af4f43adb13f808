//! The local objects, by the service that each is for. An update reads only the files that changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Files,
    finding::{Finding, Kind},
    global,
};
use crate::{
    changed_keys::{changed_keys, is_same},
    name::ServiceName,
    resource::{Body, Object},
};

/// An object with the name of its file.
#[derive(Clone, Debug)]
pub(super) struct Located {
    pub(super) file: Arc<str>,
    /// Its position in the file.
    index: usize,
    pub(super) object: Arc<Object>,
}

impl PartialEq for Located {
    /// Positions do not count: an object that moved is the same, unless its line or the order changed.
    fn eq(&self, other: &Self) -> bool {
        self.file == other.file && is_same(&self.object, &other.object)
    }
}

impl Located {
    pub(super) fn finding(&self, kind: Kind, field: impl Into<String>, reason: String) -> Finding {
        Finding { file: self.file.to_string(), line: self.object.line, field: field.into(), kind, reason }
    }

    /// Returns kind, namespace and name for messages.
    pub(super) fn describe(&self) -> String {
        let kind = match &self.object.body {
            Body::VirtualService(_) => "VirtualService",
            Body::DestinationRule(_) => "DestinationRule",
            Body::Telemetry(_) => "Telemetry",
            _ => "the object",
        };
        format!("{kind} {}/{}", self.object.metadata.namespace, self.object.metadata.name)
    }
}

/// All local objects.
#[derive(Clone, Debug, Default)]
pub(super) struct LocalObjects {
    files: Arc<Files>,
    by_service: BTreeMap<ServiceName, Vec<Located>>,
    /// Objects that are not for one service, such as Namespaces and FailoverPolicies.
    shared: BTreeMap<(Arc<str>, usize), Located>,
    /// Errors of objects that do not depend on others, by file.
    findings: BTreeMap<Arc<str>, Vec<Finding>>,
}

impl LocalObjects {
    /// Takes over a new version of all files. Returns the services whose objects changed.
    pub(super) fn update(&mut self, files: &Arc<Files>) -> BTreeSet<ServiceName> {
        if Arc::ptr_eq(&self.files, files) {
            return BTreeSet::new();
        }
        let previous = std::mem::replace(&mut self.files, Arc::clone(files));
        let mut before = BTreeMap::new();
        for file in changed_keys(&previous, files, is_same) {
            let name: Arc<str> = file.as_str().into();
            let objects = |files: &Files| files.get(file).cloned().unwrap_or_default();
            self.remove(&name, &objects(&previous), &mut before);
            self.insert(&name, &objects(files), &mut before);
        }
        let has_changed = |(name, before): &(ServiceName, Vec<Located>)| self.of_service(name) != before.as_slice();
        before.into_iter().filter(has_changed).map(|(name, _)| name).collect()
    }

    /// Removes the objects of a file. `before` gets the earlier objects of each service that it concerns.
    fn remove(&mut self, file: &Arc<str>, objects: &[Arc<Object>], before: &mut BTreeMap<ServiceName, Vec<Located>>) {
        self.findings.remove(file);
        for (index, object) in objects.iter().enumerate() {
            self.shared.remove(&(Arc::clone(file), index));
            for service in services_of(object).unwrap_or_default() {
                let Some(objects) = self.by_service.get_mut(&service) else { continue };
                before.entry(service.clone()).or_insert_with(|| objects.clone());
                objects.retain(|located| located.file != *file);
                if objects.is_empty() {
                    self.by_service.remove(&service);
                }
            }
        }
    }

    fn insert(&mut self, file: &Arc<str>, objects: &[Arc<Object>], before: &mut BTreeMap<ServiceName, Vec<Located>>) {
        let mut findings = vec![];
        for (index, object) in objects.iter().enumerate() {
            let located = Located { file: Arc::clone(file), index, object: Arc::clone(object) };
            findings.extend(global::check_object(&located));
            match services_of(object) {
                Ok(services) => {
                    for service in services {
                        let objects = self.by_service.entry(service.clone()).or_default();
                        before.entry(service).or_insert_with(|| objects.clone());
                        objects.push(located.clone());
                        objects.sort_by(|a, b| (&a.file, a.index).cmp(&(&b.file, b.index)));
                    }
                }
                Err((field, reason)) => findings.push(located.finding(Kind::FullyInvalid, field, reason)),
            }
            let is_telemetry = matches!(object.body, Body::Telemetry(_) | Body::MeshConfig(_));
            if is_telemetry || matches!(object.body, Body::Namespace | Body::MeshCluster(_) | Body::FailoverPolicy(_)) {
                self.shared.insert((Arc::clone(file), index), located);
            }
        }
        if !findings.is_empty() {
            self.findings.insert(Arc::clone(file), findings);
        }
    }

    /// Returns the objects for a service, in the order of their files.
    pub(super) fn of_service(&self, name: &ServiceName) -> &[Located] {
        self.by_service.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the objects that are not for one service.
    pub(super) fn shared(&self) -> impl Iterator<Item = &Located> {
        self.shared.values()
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.by_service.keys()
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.values().flatten()
    }
}

type ResolvedHosts = Result<Vec<ServiceName>, (&'static str, String)>;

/// Returns the services that an object is for, each once.
fn services_of(object: &Object) -> ResolvedHosts {
    let namespace = object.metadata.namespace.as_str();
    let service_name = |name: &str| ServiceName::new(namespace, name);
    match &object.body {
        Body::Service(spec) if spec.is_external() => Ok(service_name(&object.metadata.name).into_iter().collect()),
        Body::Service(_) | Body::ServiceExport(_) => {
            service_name(&object.metadata.name).map(|name| vec![name]).map_err(|error| ("metadata", error.to_string()))
        }
        Body::Telemetry(_) | Body::MeshConfig(_) => Ok(vec![]),
        Body::EndpointSlice(slice) => Ok(slice.service.iter().filter_map(|name| service_name(name).ok()).collect()),
        Body::DestinationRule(rule) => {
            resolve_host(&rule.host, namespace).map(|name| vec![name]).map_err(|reason| ("spec.host", reason))
        }
        Body::VirtualService(service) if service.hosts.is_empty() => {
            Err(("spec.hosts", "it names no host; name the service whose requests it routes".into()))
        }
        Body::VirtualService(service) => {
            let hosts: Result<BTreeSet<_>, _> =
                service.hosts.iter().map(|host| resolve_host(host, namespace)).collect();
            hosts.map(|hosts| hosts.into_iter().collect()).map_err(|reason| ("spec.hosts", reason))
        }
        Body::Namespace | Body::MeshCluster(_) | Body::FailoverPolicy(_) => Ok(vec![]),
    }
}

/// Returns the number of services whose requests a VirtualService is for.
pub(super) fn host_count(object: &Object) -> usize {
    services_of(object).map_or(0, |services| services.len())
}

/// Resolves `name`, `name.namespace` or a full service name.
pub(super) fn resolve_host(host: &str, namespace: &str) -> Result<ServiceName, String> {
    if let Some((name, _)) = ServiceName::from_host(host) {
        return Ok(name);
    }
    let labels: Vec<_> = host.split('.').collect();
    let service = match labels.as_slice() {
        [name] => ServiceName::new(namespace, name),
        [name, namespace] | [name, namespace, "svc"] => ServiceName::new(namespace, name),
        _ => {
            return Err(format!(
                "{host:?} is not a service of the mesh; write name, name.namespace or a full service name"
            ));
        }
    };
    service.map_err(|error| error.to_string())
}
