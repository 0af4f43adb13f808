//! What a control plane tells the others about its cluster. A summary is complete, so any of them may be lost.
//!
//! Its parts change at different rates. Each is compressed by itself: the sender encodes a part only when it has
//! changed, and a receiver decodes it only when its bytes differ. Each has a limit, to which the sender cuts it.

mod acceptance;
mod annexes;
mod authority_faults;
mod catalog;
mod catalog_reader;
mod connections;
mod declines;
mod dependencies;
mod encoded_catalog;
mod incident;
mod ingress_parts;
mod inventory;
mod part;
mod public_dns;
mod public_hosts;
mod rehearsal;
mod reported;
mod review;
mod shared;
mod status;
mod traffic;
mod transfers;

use prost::Message;

pub use self::{
    annexes::Annexes,
    authority_faults::AuthorityFaults,
    catalog::{Catalog, Cause, Entry, MAX_SERVICES, Place, RouteState, Target},
    connections::OpenConnections,
    declines::Declines,
    dependencies::Dependencies,
    incident::GuardEffect,
    inventory::Inventory,
    part::{Content, InvalidSummary, OTHER, Part},
    rehearsal::Rehearsal,
    reported::ReportedProblem,
    review::Review,
    shared::SharedSummary,
    status::{Config, MAX_OBJECTS, MAX_REFUSALS, Peer, Status, Trust, Unconfirmed},
    traffic::{Counts, FlowKey, FlowTable, Rejections, Traffic},
    transfers::{Ledger, TransferKey, Transfers, Volume},
};
pub(crate) use self::{
    catalog_reader::CatalogReader,
    incident::{Incident, IncidentKind},
};

/// What only the other crates of Isthmus need.
#[doc(hidden)]
pub mod internal {
    pub use crate::summary::ingress_parts::IngressParts;
}

/// No encoded summary is larger.
pub const MAX_SIZE: usize = Status::MAX_SIZE
    + Traffic::MAX_SIZE
    + Catalog::MAX_SIZE
    + Config::MAX_SIZE
    + Trust::MAX_SIZE
    + Transfers::MAX_SIZE
    + 64;

/// The summary of a cluster. Clones share their parts.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Its proxies, and its view of the other clusters.
    pub status: Part<Status>,
    /// The recent requests of its clients.
    pub traffic: Part<Traffic>,
    /// Its services and their routes.
    pub catalog: Part<Catalog>,
    /// Its objects and their faults.
    pub config: Part<Config>,
    /// Its certificates and refusals.
    pub trust: Part<Trust>,
    /// The bytes of its clients. Releases before 0.4.0 neither send nor read them.
    pub transfers: Part<Transfers>,
}

/// The encoded parts. The [`Annexes`] have the further tags.
#[derive(Message)]
struct Envelope {
    #[prost(bytes, repeated, tag = "1")]
    parts: Vec<Vec<u8>>,
    #[prost(bytes, tag = "2")]
    transfers: Vec<u8>,
}

impl Summary {
    /// Encodes it in at most [`MAX_SIZE`] bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { status, traffic, catalog, config, trust, transfers } = self;
        // Members send everything between the first and the last changed byte, so the parts that change often stand
        // together. Protobuf reads two messages in a row as one.
        let changing = [status.bytes(), traffic.bytes()].map(<[u8]>::to_vec).into();
        let lasting = [catalog.bytes(), config.bytes(), trust.bytes()].map(<[u8]>::to_vec).into();
        let mut bytes = Envelope { parts: changing, transfers: transfers.bytes().to_vec() }.encode_to_vec();
        bytes.extend(Envelope { parts: lasting, transfers: vec![] }.encode_to_vec());
        bytes
    }

    /// Encodes it with its annexes, which are cut if the other parts are near their limits.
    #[must_use]
    pub fn encode_with(&self, annexes: &Annexes) -> Vec<u8> {
        let mut bytes = self.encode();
        bytes.extend(annexes.encode(MAX_SIZE.saturating_sub(bytes.len())));
        bytes
    }

    /// Decodes the next summary of the same cluster. It shares the parts that have not changed.
    ///
    /// # Errors
    /// Fails if a part is missing, malformed or beyond its limits.
    pub fn decode_next(&self, bytes: &[u8]) -> Result<Self, InvalidSummary> {
        let mut next = self.clone();
        next.advance(bytes, &mut CatalogReader::default())?;
        Ok(next)
    }

    /// Becomes the next summary of the same cluster, unless that is invalid. If the catalog differs, returns its old
    /// entries that have changed or are gone. The `reader` is new, or has read the current catalog.
    pub(crate) fn advance(
        &mut self,
        bytes: &[u8],
        reader: &mut CatalogReader,
    ) -> Result<Option<Vec<Entry>>, InvalidSummary> {
        let envelope = Envelope::decode(bytes)?;
        let [status, traffic, catalog, config, trust, ..] = envelope.parts.as_slice() else {
            return Err(InvalidSummary::Limit("the number of parts"));
        };
        let status = self.status.decode_next(status)?;
        let traffic = self.traffic.decode_next(traffic)?;
        let config = self.config.decode_next(config)?;
        let trust = self.trust.decode_next(trust)?;
        let transfers = self.transfers.decode_next(&envelope.transfers)?;
        // The catalog changes in place, so it is the last part that may fail.
        let differs = catalog.as_slice() != self.catalog.bytes();
        let replaced = differs.then(|| reader.read(&mut self.catalog, catalog)).transpose()?;
        *self = Self { status, traffic, catalog: self.catalog.clone(), config, trust, transfers };
        Ok(replaced)
    }
}

#[cfg(test)]
mod tests;
