//! The needs of a service, kept as JSON between passes. Their many small sets would take several times the memory.

use std::sync::Arc;

use isthmus_config::readiness::Needs;
use isthmus_mesh::name::ServiceName;
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};

/// [`Needs`], and the same as those on the wire and on disk. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "Needs")]
pub(super) struct PackedNeeds {
    pub(super) service: ServiceName,
    pub(super) has_pods: bool,
    json: Arc<str>,
}

impl PackedNeeds {
    pub(super) fn unpack(&self) -> serde_json::Result<Needs> {
        // Needs are read from bytes elsewhere. A reader of strings would be compiled for all their types again.
        serde_json::from_slice(self.json.as_bytes())
    }
}

impl TryFrom<Needs> for PackedNeeds {
    type Error = serde_json::Error;

    fn try_from(needs: Needs) -> serde_json::Result<Self> {
        let json = serde_json::to_string(&needs)?.into();
        Ok(Self { service: needs.service().clone(), has_pods: needs.has_pods(), json })
    }
}

impl Serialize for PackedNeeds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.unpack().map_err(S::Error::custom)?.serialize(serializer)
    }
}
