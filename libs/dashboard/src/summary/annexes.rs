//! The parts that follow an encoded [`super::Summary`] as further fields. Releases before 0.5.0 neither send nor read them.

use isthmus_mesh::{public_dns, public_host::PublicHosts};
use prost::Message;

use super::{
    authority_faults::AuthorityFaults,
    inventory::Inventory,
    part::{Content, InvalidSummary, Part},
    rehearsal::Rehearsal,
};

/// The tag and the length of a field take at most this many bytes.
const FIELD_OVERHEAD: usize = 4;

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

/// It continues the envelope of the summary.
#[derive(Message)]
struct Envelope {
    #[prost(bytes, tag = "3")]
    inventory: Vec<u8>,
    #[prost(bytes, tag = "4")]
    rehearsal: Vec<u8>,
    #[prost(bytes, tag = "5")]
    public_hosts: Vec<u8>,
    #[prost(bytes, tag = "6")]
    authority_faults: Vec<u8>,
    #[prost(bytes, tag = "7")]
    public_dns: Vec<u8>,
}

impl Annexes {
    /// Encodes them in the room that the summary leaves. Receivers treat what is cut off as not known.
    pub(super) fn encode(&self, mut room: usize) -> Vec<u8> {
        let authority_faults = fit(&self.authority_faults, &mut room);
        let public_dns = fit(&self.public_dns, &mut room);
        let public_hosts = fit(&self.public_hosts, &mut room);
        let rehearsal = fit(&self.rehearsal, &mut room);
        let inventory = fit(&self.inventory, &mut room);
        Envelope { inventory, rehearsal, public_hosts, authority_faults, public_dns }.encode_to_vec()
    }

    /// Reads them from the next summary of the same cluster.
    pub(crate) fn next_in(&self, summary: &[u8]) -> Result<Self, InvalidSummary> {
        let envelope = Envelope::decode(summary)?;
        Ok(Self {
            inventory: self.inventory.decode_next(&envelope.inventory)?,
            rehearsal: self.rehearsal.decode_next(&envelope.rehearsal)?,
            public_hosts: self.public_hosts.decode_next(&envelope.public_hosts)?,
            authority_faults: self.authority_faults.decode_next(&envelope.authority_faults)?,
            public_dns: self.public_dns.decode_next(&envelope.public_dns)?,
        })
    }
}

fn fit<T: Content + Clone>(part: &Part<T>, room: &mut usize) -> Vec<u8> {
    *room = room.saturating_sub(FIELD_OVERHEAD);
    let fitting = if part.bytes().len() <= *room { part.clone() } else { Part::within((**part).clone(), *room) };
    *room -= fitting.bytes().len();
    fitting.bytes().to_vec()
}
