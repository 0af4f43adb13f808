//! What users run in a cluster: its programs, and the ports of the services that it does not export.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    catalog::Entry,
    part::{Content, InvalidSummary},
};
use crate::{api::Program, words::clip};

/// The length of a namespace and a name.
const MAX_NAME: usize = 63 + 1 + 63;
/// The length of the reason why a program has ended, in characters.
const MAX_FAILURE: usize = 300;

/// The programs and the private ports of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Inventory {
    /// True if `isthmus host start` has made the cluster.
    pub is_machine: bool,
    /// Its programs, those that fail first. The receiver fills in their cluster and their addresses.
    pub programs: Vec<Program>,
    /// The ports of its services that have no name in `clusterset.local`.
    pub ports: BTreeMap<String, Vec<u16>>,
}

impl Inventory {
    /// The number of programs, and the number of services with ports.
    pub const MAX_ENTRIES: usize = 200;

    /// Cuts it to the limits of a summary.
    #[must_use]
    pub fn limited(mut self) -> Self {
        self.programs.sort_by_key(|program| program.state);
        let programs = self.programs.iter().take(Self::MAX_ENTRIES).map(|program| Program {
            name: clip(&program.name, MAX_NAME),
            service: program.service.as_deref().map(|service| clip(service, MAX_NAME)),
            state: program.state,
            failure: program.failure.as_deref().map(|failure| clip(failure, MAX_FAILURE)),
            ..Program::default()
        });
        self.programs = programs.collect();
        self.ports = self.ports.into_iter().take(Self::MAX_ENTRIES).collect();
        self.ports.values_mut().for_each(|ports| ports.truncate(Entry::MAX_PORTS));
        self
    }
}

impl Content for Inventory {
    const MAX_SIZE: usize = 8 << 10;

    fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary> {
        Ok(serde_json::from_slice::<Self>(bytes)?.limited())
    }

    fn shrink(&mut self) {
        if self.ports.is_empty() {
            self.programs.truncate(self.programs.len() / 2);
        }
        self.ports.clear();
    }
}
