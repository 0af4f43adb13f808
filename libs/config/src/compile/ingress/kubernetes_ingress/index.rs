//! Knows which Ingresses the mesh serves, and which of them name each host. Every look-up by host is noted as a dependency.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::once,
    sync::Arc,
};

use super::rules::{default_hosts, host_of, server_names, uri, wildcards_above};
use crate::{
    compile::{
        ingress::host_index::HostIndex,
        inputs::{
            dependencies::{Dependency, Reader},
            local_objects::LocalObjects,
            located::Located,
            named::{NamedChanges, ObjectId},
        },
        routing::precedence::precedence,
    },
    resource::{
        Body,
        ingress::{Class, IngressSpec},
    },
};

/// The most Ingresses that share one resource.
const MAX_JOINED_INGRESSES: usize = 16;

/// An Ingress that the mesh serves. The oldest sorts first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Served {
    precedence: (u64, String, String),
    pub(super) id: ObjectId,
}

impl Served {
    pub(super) fn read<'a>(&self, reader: &Reader<'a>) -> Option<(&'a Located, &'a IngressSpec)> {
        let located = reader.get(self.id.kind, &self.id.namespace, &self.id.name)?;
        let Body::Ingress(spec) = &located.object.body else { return None };
        Some((located, &**spec))
    }
}

/// An Ingress, and the index of an item in its `rules` or its `tls`.
type Item = (Arc<Served>, usize);

/// The parts of one Ingress that have routes for some hosts.
#[derive(Default)]
pub(super) struct Parts {
    /// The indexes of its rules.
    pub(super) rules: Vec<usize>,
    /// The hosts that get its default backend.
    pub(super) default_hosts: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct IngressIndex {
    /// The controller of each IngressClass.
    controllers: BTreeMap<String, String>,
    served: BTreeMap<ObjectId, Arc<Served>>,
    /// The rules with a valid path.
    rules: HostIndex<Item>,
    default_backends: HostIndex<Arc<Served>>,
    /// The items of `tls` that name a Secret.
    certificates: HostIndex<Item>,
}

impl IngressIndex {
    /// Follows the objects, and returns the dependencies that have changed.
    pub(crate) fn update(&mut self, objects: &LocalObjects, changes: &NamedChanges) -> BTreeSet<Dependency> {
        let mut changed = BTreeSet::new();
        if changes.changed.keys().any(|id| id.kind == "IngressClass") {
            *self = Self { controllers: controllers(objects), ..Self::default() };
            for located in objects.named().all_of_kind("Ingress") {
                self.set(located, true, &mut changed);
            }
            return BTreeSet::from([Dependency::IngressGrouping]);
        }
        let was_joined = self.is_joined();
        for (id, before) in changes.changed.iter().filter(|(id, _)| id.kind == "Ingress") {
            if let Some(old) = before {
                self.set(old, false, &mut changed);
            }
            if let Some(new) = objects.named().get(id) {
                self.set(new, true, &mut changed);
            }
        }
        if self.is_joined() != was_joined {
            changed.insert(Dependency::IngressGrouping);
        }
        changed
    }

    fn set(&mut self, located: &Located, is_present: bool, changed: &mut BTreeSet<Dependency>) {
        let Body::Ingress(spec) = &located.object.body else { return };
        let class = Class::of(&located.object.metadata, spec);
        if !class.is_some_and(|class| class.is_of_mesh(|name| self.controllers.get(name).map(String::as_str))) {
            return;
        }
        let (created_ms, name, file) = precedence(located);
        let served = Arc::new(Served { precedence: (created_ms, name.into(), file.into()), id: ObjectId::of(located) });
        let mut hosts = default_hosts(spec);
        for host in &hosts {
            self.default_backends.set(host, Arc::clone(&served), is_present);
        }
        for (index, rule) in spec.rules.iter().enumerate() {
            if rule.http.paths.iter().any(|path| uri(path).is_some()) {
                let host = host_of(rule);
                self.rules.set(&host, (Arc::clone(&served), index), is_present);
                hosts.insert(host);
            }
        }
        for (index, entry) in spec.tls.iter().enumerate().filter(|(_, entry)| !entry.secret_name.is_empty()) {
            for host in server_names(entry) {
                self.certificates.set(&host, (Arc::clone(&served), index), is_present);
                hosts.insert(host);
            }
        }
        for host in hosts {
            changed.extend(wildcards_above(&host).map(Dependency::IngressesUnder));
            changed.insert(Dependency::IngressesOf(host));
        }
        changed.insert(Dependency::Ingresses);
        if is_present {
            self.served.insert(served.id.clone(), served);
        } else {
            self.served.remove(&served.id);
        }
    }

    fn is_joined(&self) -> bool {
        self.served.len() <= MAX_JOINED_INGRESSES
    }

    /// Returns the Ingresses of the resource that is named after an Ingress, or else those of the joined resource.
    pub(super) fn members(&self, reader: &Reader<'_>, id: Option<&ObjectId>) -> BTreeSet<&Served> {
        reader.note(Dependency::IngressGrouping);
        match id {
            None if self.is_joined() => {
                reader.note(Dependency::Ingresses);
                self.served.values().map(|served| &**served).collect()
            }
            Some(id) if !self.is_joined() => self.served.get(id).map(|served| &**served).into_iter().collect(),
            _ => BTreeSet::new(),
        }
    }

    /// Returns the Ingress whose resource serves a host without TLS. `None`: the host has no routes.
    pub(super) fn owner(&self, reader: &Reader<'_>, host: &str) -> Option<&Served> {
        reader.note(Dependency::IngressesOf(host.into()));
        let with_rules = self.rules.get(host).map(|(served, _)| served);
        with_rules.chain(self.default_backends.get(host)).next().map(|served| &**served)
    }

    /// Returns the oldest Ingress with a certificate for a server name, and the index of that item of `tls`.
    pub(super) fn certificate(&self, reader: &Reader<'_>, name: &str) -> Option<(&Served, usize)> {
        reader.note(Dependency::IngressesOf(name.into()));
        self.certificates.get(name).next().map(|(served, index)| (&**served, *index))
    }

    /// Returns the hosts that a server for these names needs: those under a name, and the nearest host above it.
    pub(super) fn hosts_for(&self, reader: &Reader<'_>, names: &[String]) -> BTreeSet<String> {
        let mut hosts = BTreeSet::new();
        for name in names {
            let mut above = once(name.clone()).chain(wildcards_above(name));
            hosts.extend(above.find(|host| self.owner(reader, host).is_some()));
            // Changes are announced for whole labels, so `*-a.test` depends on all hosts under `*.test`.
            if let Some(suffix) = name.strip_prefix('*')
                && let Some(wildcard) = wildcards_above(name).next()
            {
                reader.note(Dependency::IngressesUnder(wildcard));
                hosts.extend(self.rules.hosts_ending_with(suffix));
                hosts.extend(self.default_backends.hosts_ending_with(suffix));
            }
        }
        hosts
    }

    /// Returns the Ingresses with routes for these hosts. Only the oldest default backend of a host has an effect.
    pub(super) fn parts(&self, reader: &Reader<'_>, hosts: BTreeSet<String>) -> BTreeMap<&Served, Parts> {
        let mut parts = BTreeMap::<&Served, Parts>::new();
        for host in hosts {
            for (served, index) in self.rules.get(&host) {
                parts.entry(&**served).or_default().rules.push(*index);
            }
            if let Some(served) = self.default_backends.get(&host).next() {
                parts.entry(&**served).or_default().default_hosts.push(host.clone());
            }
            reader.note(Dependency::IngressesOf(host));
        }
        parts
    }
}

fn controllers(objects: &LocalObjects) -> BTreeMap<String, String> {
    let mut controllers = BTreeMap::new();
    for located in objects.named().all_of_kind("IngressClass") {
        if let Body::IngressClass(spec) = &located.object.body {
            controllers.insert(located.object.metadata.name.clone(), spec.controller.clone());
        }
    }
    controllers
}
