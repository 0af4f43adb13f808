//! A resource as a snapshot keeps it: encoded for the feed, and otherwise as its input has it, which may be packed.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use isthmus_mesh::{
    model::{Endpoints, Resource},
    persistent_map::internal::Slot,
};
use isthmus_wire::{buckets, feed::Resource as WireResource};

use super::{ClientKind, VersionedResource};

/// A resource as proxies and as gateways get it.
#[derive(Debug)]
pub(crate) struct StoredResource {
    key: Arc<str>,
    resource: Slot<Arc<Resource>>,
    whole: Encoding,
    /// `None`: gateways get the whole resource.
    for_gateways: Option<Box<Encoding>>,
    /// It is built at the first lookup, because it needs the resource unpacked.
    versioned: OnceLock<Arc<VersionedResource>>,
}

/// What one kind of client gets of a resource.
#[derive(Debug)]
pub(super) struct Encoding {
    /// The version of the snapshot in which it last changed.
    pub(super) changed_at: u64,
    /// The version for clients: a hash of the JSON.
    pub(super) version: u64,
    /// `None`: the resource is packed, and has this JSON in less memory.
    json: Option<Bytes>,
}

impl Encoding {
    fn new(json: Bytes, changed_at: u64) -> Self {
        Self { changed_at, version: buckets::content_version(&json), json: Some(json) }
    }
}

impl StoredResource {
    /// Encodes a resource that is new in the snapshot with the version `changed_at`.
    pub(super) fn new(key: &Arc<str>, resource: &Slot<Arc<Resource>>, changed_at: u64) -> serde_json::Result<Self> {
        let whole = match resource.json() {
            Some(json) => Encoding { json: None, ..Encoding::new(json, changed_at) },
            None => Encoding::new(encode_exactly(resource.get())?, changed_at),
        };
        // The key tells the kind without unpacking.
        let for_gateways = if key.starts_with("endpoints/") { encode_for_gateways(resource)? } else { None };
        Ok(Self {
            key: Arc::clone(key),
            resource: resource.clone(),
            whole,
            for_gateways: for_gateways.map(|json| Box::new(Encoding::new(json, changed_at))),
            versioned: OnceLock::new(),
        })
    }

    /// Lets the resource count as unchanged for gateways, if they get the same of it as of its predecessor.
    pub(super) fn succeed(&mut self, previous: &Self) {
        let known = previous.encoding(ClientKind::Gateways);
        if let Some(encoding) = self.for_gateways.as_mut().filter(|encoding| encoding.version == known.version) {
            encoding.changed_at = known.changed_at;
        }
    }

    pub(crate) fn key(&self) -> &Arc<str> {
        &self.key
    }

    pub(crate) fn slot(&self) -> &Slot<Arc<Resource>> {
        &self.resource
    }

    /// Returns the version of the whole resource.
    pub(crate) fn version(&self) -> u64 {
        self.whole.version
    }

    pub(super) fn encoding(&self, clients: ClientKind) -> &Encoding {
        self.for_gateways.as_deref().filter(|_| clients == ClientKind::Gateways).unwrap_or(&self.whole)
    }

    /// Returns the resource as it is sent to these clients.
    pub(super) fn to_wire(&self, clients: ClientKind) -> WireResource {
        let encoding = self.encoding(clients);
        WireResource { key: self.key.to_string(), version: encoding.version, body: self.json_of(encoding) }
    }

    #[expect(clippy::expect_used, reason = "`Self::new` leaves the JSON out only if the slot has it")]
    fn json_of(&self, encoding: &Encoding) -> Bytes {
        encoding.json.clone().or_else(|| self.resource.json()).expect("a resource has no JSON")
    }

    /// Lends the whole resource, which stays unpacked from then on.
    pub(super) fn versioned(&self) -> &Arc<VersionedResource> {
        self.versioned.get_or_init(|| self.to_versioned(ClientKind::Proxies))
    }

    pub(super) fn to_versioned(&self, clients: ClientKind) -> Arc<VersionedResource> {
        let encoding = self.encoding(clients);
        Arc::new(VersionedResource {
            key: Arc::clone(&self.key),
            changed_at: encoding.changed_at,
            version: encoding.version,
            resource: Arc::clone(self.resource.get()),
            json: self.json_of(encoding),
        })
    }
}

/// Returns JSON without spare capacity, of which the encoder leaves up to half.
fn encode_exactly(resource: &Resource) -> serde_json::Result<Bytes> {
    Ok(Bytes::copy_from_slice(&serde_json::to_vec(resource)?))
}

/// Returns the JSON for gateways, if it differs. They serve local endpoints only, so they get no others.
fn encode_for_gateways(endpoints: &Slot<Arc<Resource>>) -> serde_json::Result<Option<Bytes>> {
    // Packed endpoints are mostly remote, and their abridged copy has just the local ones.
    if endpoints.as_plain().is_none()
        && let Some(local) = endpoints.abridged()
    {
        return encode_exactly(local).map(Some);
    }
    match &*endpoints.to_value() {
        Resource::Endpoints(Endpoints { service, local, remote }) if !remote.is_empty() => {
            let own = Endpoints { service: service.clone(), local: local.clone(), remote: Default::default() };
            encode_exactly(&Resource::Endpoints(own)).map(Some)
        }
        _ => Ok(None),
    }
}
