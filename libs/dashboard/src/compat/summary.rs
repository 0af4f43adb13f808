//! A summary in two halves: the parts that 0.4.0 has, and the annexes that 0.5.0 has added.

use isthmus_mesh::{public_dns, public_host::PublicHosts};
use prost::Message;

use super::status::Status;
use crate::summary::{
    AuthorityFaults, Catalog, ClusterSummary, Config, Content, InvalidSummary, Inventory, Part, Rehearsal, Traffic,
    Transfers, Trust, internal::PublishedSummary,
};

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

/// The fields of an encoded summary without its annexes.
#[derive(Message)]
struct Envelope {
    #[prost(bytes, repeated, tag = "1")]
    parts: Vec<Vec<u8>>,
    #[prost(bytes, tag = "2")]
    transfers: Vec<u8>,
}

impl Summary {
    /// Encodes it in at most [`crate::summary::MAX_SIZE`] bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.to_current().encode()
    }

    /// Encodes it with its annexes, which are cut if the other parts are near their limits.
    #[must_use]
    pub fn encode_with(&self, annexes: &Annexes) -> Vec<u8> {
        annexes.joined_to(self.to_current()).encode()
    }

    /// Decodes the next summary of the same cluster. It shares the parts that have not changed.
    ///
    /// # Errors
    /// Fails if a part is missing, malformed or beyond its limits. The annexes are not read.
    pub fn decode_next(&self, bytes: &[u8]) -> Result<Self, InvalidSummary> {
        let without_annexes = Envelope::decode(bytes)?.encode_to_vec();
        Ok(self.followed_by(&self.to_current().decode_next(&without_annexes)?))
    }

    pub(super) fn to_current(&self) -> ClusterSummary {
        ClusterSummary {
            status: converted(&self.status),
            traffic: self.traffic.clone(),
            catalog: self.catalog.clone(),
            config: self.config.clone(),
            trust: self.trust.clone(),
            transfers: self.transfers.clone(),
            ..ClusterSummary::default()
        }
    }

    /// Converts the next summary. A status that has not changed stays shared with this summary.
    fn followed_by(&self, next: &ClusterSummary) -> Self {
        let is_same_status = next.status.bytes() == self.status.bytes();
        Self {
            status: if is_same_status { self.status.clone() } else { converted(&next.status) },
            traffic: next.traffic.clone(),
            catalog: next.catalog.clone(),
            config: next.config.clone(),
            trust: next.trust.clone(),
            transfers: next.transfers.clone(),
        }
    }
}

/// Both forms of the status have the same bytes.
fn converted<A: Content + Clone + Into<B>, B: Content>(part: &Part<A>) -> Part<B> {
    Part::decoded((**part).clone().into(), part.bytes().to_vec())
}

/// The further parts of a summary. Clones share them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Annexes {
    /// The cluster's programs.
    pub inventory: Part<Inventory>,
    /// Its findings about failovers.
    pub rehearsal: Part<Rehearsal>,
    /// The hosts of its ingresses.
    pub public_hosts: Part<PublicHosts>,
    /// What it cannot use in `cacerts`.
    pub authority_faults: Part<AuthorityFaults>,
    /// Its part of a public zone.
    pub public_dns: Part<public_dns::Report>,
}

impl Annexes {
    pub(super) fn of(summary: &ClusterSummary) -> Self {
        Self {
            inventory: summary.inventory.clone(),
            rehearsal: summary.rehearsal.clone(),
            public_hosts: summary.public_hosts.clone(),
            public_dns: summary.public_dns.clone(),
            authority_faults: AuthorityFaults::part_of(&summary.status),
        }
    }

    pub(super) fn joined_to(&self, summary: ClusterSummary) -> ClusterSummary {
        ClusterSummary {
            status: self.authority_faults.merged_into(summary.status.clone()),
            inventory: self.inventory.clone(),
            rehearsal: self.rehearsal.clone(),
            public_hosts: self.public_hosts.clone(),
            public_dns: self.public_dns.clone(),
            ..summary
        }
    }
}

/// What other clusters get of the local summary.
#[derive(Debug, Default)]
pub struct SharedSummary {
    published: PublishedSummary,
    last: Summary,
}

impl SharedSummary {
    /// Follows the local summary, and returns the summary to publish.
    pub fn update(&mut self, local: &Summary) -> &Summary {
        self.update_with(local, &Annexes::default())
    }

    /// Does the same, and keeps the routes that a simulation needs to follow the calls in the annexes.
    pub fn update_with(&mut self, local: &Summary, annexes: &Annexes) -> &Summary {
        self.last = self.last.followed_by(self.published.update(&annexes.joined_to(local.to_current())));
        &self.last
    }
}
