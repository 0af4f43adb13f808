//! What clients of earlier wire versions get: fewer kinds of resources, and some resources in old forms.
//!
//! The compiler and the snapshot have only the current forms. An old form is made when the first such client needs it, and
//! all streams share it. Where an older proxy cannot enforce a protection, its form denies the requests.

mod gateways;
mod single_stage;
mod waypoints;

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use isthmus_mesh::{
    model::{Resource, ingress::IngressRoutes, is_default, legacy::SplitFilters, security::Security},
    telemetry::{MeshConfig, spec::TelemetrySpec},
};
use isthmus_wire::buckets;
use parking_lot::Mutex;

use crate::reconciler::snapshot_cache::{Audience, Snapshot, VersionedResource};

/// The first wire version that has the current forms.
const CURRENT_FORMS: u32 = 3;

/// The old forms that were made, by key. Clones share them.
#[derive(Clone, Default)]
pub(super) struct OldForms(Arc<Mutex<HashMap<Arc<str>, OldForm>>>);

struct OldForm {
    source: Weak<VersionedResource>,
    /// The version of the other resources that the form depends on: the mesh's policies, or the routes of a Gateway.
    other_version: Option<u64>,
    encoded: Arc<VersionedResource>,
}

/// Adapts the snapshot to the wire version of one client.
pub(super) struct Downgrade {
    wire_version: u32,
    forms: OldForms,
}

impl Downgrade {
    pub(super) fn new(wire_version: u32, forms: OldForms) -> Self {
        Self { wire_version, forms }
    }

    /// Returns the kinds that a proxy of this version reads.
    pub(super) fn proxies(&self) -> Audience {
        match self.wire_version {
            ..=1 => Audience::ProxiesWithoutWorkloads,
            2 => Audience::ProxiesWithoutSpillRules,
            _ => Audience::Proxies,
        }
    }

    /// Returns the kinds that a gateway of this version reads.
    pub(super) fn gateways(&self) -> Audience {
        if self.wire_version <= 1 { Audience::OlderGateways } else { Audience::Gateways }
    }

    /// Returns the key of the resource in which the client gets what a key of the snapshot has.
    pub(super) fn key<'a>(&self, key: &'a str) -> &'a str {
        if self.wire_version >= CURRENT_FORMS { key } else { IngressRoutes::gateway_of(key).unwrap_or(key) }
    }

    /// Returns a resource with the encoding that the client reads, and with the version of that encoding.
    pub(super) fn resource(&self, snapshot: &Snapshot, key: &str) -> Option<Arc<VersionedResource>> {
        let source = snapshot.get(key)?;
        Some(match &*source.resource {
            _ if self.wire_version >= CURRENT_FORMS => Arc::clone(source),
            Resource::Filters(filters) => {
                self.forms.of(source, None, || serde_json::to_vec(&SplitFilters::from(filters)))
            }
            Resource::Telemetry(telemetry) => self.forms.of(source, None, || {
                let mut older = telemetry.clone();
                older.config.iter_mut().for_each(MeshConfig::downgrade);
                older.general.iter_mut().chain(&mut older.selective).for_each(TelemetrySpec::downgrade);
                serde_json::to_vec(&Resource::Telemetry(older))
            }),
            Resource::IngressRoutes(_) => return None,
            Resource::Ingress(gateway) => {
                let prefix = IngressRoutes::key_prefix(key);
                let routes: Vec<_> = snapshot.unbucketed_with(&prefix).collect();
                if routes.is_empty() {
                    return Some(Arc::clone(source));
                }
                let version = routes.iter().map(|one| one.version).fold(0, u64::wrapping_add);
                self.forms.of(source, Some(version), || {
                    let routes = routes.iter().filter_map(|one| IngressRoutes::of(&one.resource)).collect();
                    serde_json::to_vec(&Resource::Ingress(gateways::joined(gateway, routes).into()))
                })
            }
            Resource::Security(own) if !is_default(&own.waypoints) => {
                let mesh = snapshot.get(&Security::key(None));
                self.forms.of(source, mesh.map(|mesh| mesh.version), || {
                    let marked = waypoints::as_marks(own, mesh.and_then(|mesh| security(&mesh.resource)));
                    serde_json::to_vec(&Resource::Security(marked.into()))
                })
            }
            // The client would refuse a target with labels that a proxy must lack. It is an older ingress in any case.
            Resource::Security(mesh) if mesh.namespace.is_none() => self.forms.of(source, None, || {
                let mut older = mesh.clone();
                let of_authorization = older.authorization.iter_mut().flat_map(|one| &mut one.targets);
                of_authorization.for_each(|target| target.without_labels.clear());
                older.jwt.iter_mut().flat_map(|one| &mut one.targets).for_each(|target| target.without_labels.clear());
                serde_json::to_vec(&Resource::Security(older))
            }),
            _ => Arc::clone(source),
        })
    }
}

impl OldForms {
    /// Returns the old form of a resource. It calls `encode` only if that form is missing or outdated.
    fn of(
        &self,
        source: &Arc<VersionedResource>,
        other_version: Option<u64>,
        encode: impl FnOnce() -> serde_json::Result<Vec<u8>>,
    ) -> Arc<VersionedResource> {
        let weak = Arc::downgrade(source);
        let mut forms = self.0.lock();
        if let Some(form) = forms.get(&source.key)
            && form.source.ptr_eq(&weak)
            && form.other_version == other_version
        {
            return Arc::clone(&form.encoded);
        }
        // A client rejects an empty body and keeps what it has, whereas it could misread the current form.
        let json = encode().unwrap_or_else(|error| {
            tracing::error!(key = %source.key, %error, "a resource cannot be encoded for older proxies; upgrade them");
            vec![]
        });
        let encoded = Arc::new(VersionedResource {
            key: Arc::clone(&source.key),
            changed_at: source.changed_at,
            version: buckets::content_version(&json),
            resource: Arc::clone(&source.resource),
            json: json.into(),
        });
        // A search for the forms of deleted resources at every insertion would take quadratic time.
        if forms.len() == forms.capacity() {
            forms.retain(|_, form| form.source.strong_count() > 0);
            let remaining = forms.len();
            forms.reserve(remaining);
        }
        forms.insert(Arc::clone(&source.key), OldForm { source: weak, other_version, encoded: Arc::clone(&encoded) });
        encoded
    }
}

fn security(resource: &Resource) -> Option<&Security> {
    if let Resource::Security(security) = resource { Some(security) } else { None }
}

#[cfg(test)]
mod tests;
