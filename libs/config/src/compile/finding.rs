//! Findings: errors in parts of objects. Their kinds become conditions in an object's status; the reason is for people.

use isthmus_mesh::mcs::merge::ConflictKind;
use serde::{Deserialize, Serialize};

/// What the finding says of a service for which a machine has no address left.
pub const NO_ADDRESS: &str = "has no address, so its name does not resolve";

/// The kind of a finding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// A part of the object is invalid.
    #[default]
    Invalid,
    /// All of the object is invalid.
    #[serde(rename = "void")]
    FullyInvalid,
    /// Another object already applies to everything that this one is for. It has no effect.
    Conflicted,
    /// It has an effect that another object has not, because both are for the same requests and this one comes first.
    TakesPrecedence,
    /// Other policies take precedence for every service that this one is for.
    Overridden,
    /// It exports an ExternalName Service.
    ExternalService,
    /// It refers to a service that neither exists here nor is exported to this cluster.
    NoService,
    /// It refers to a subset that no DestinationRule defines.
    NoSubset,
    /// It refers to a cluster that is not in the mesh.
    NoCluster,
    /// Its limit is relative to a capacity that the Service does not have.
    NoCapacity,
    /// It limits a burn rate, and no objective can reach that limit.
    NoObjective,
    /// It refers to a port that the service does not have.
    NoPort,
    /// It refers to a subset that no endpoint is in.
    NoEndpoints,
    /// It refers to a Gateway that does not exist.
    NoGateway,
    /// It refers to a Secret that does not exist.
    NoSecret,
    /// It delegates to a VirtualService that does not exist or is not exported to it.
    NoDelegate,
    /// It has a field without effect here.
    Unsupported,
    /// It refers to an external authorizer that the mesh configuration does not have.
    NoProvider,
    /// It is a security policy that some or all of its workloads do not enforce.
    NotEnforced,
    /// It is a guard that cannot be used, so all requests that it is for are denied.
    DeniesAll,
    /// It exports a service, of which other clusters cannot reach a port or some pods.
    NotExported,
    /// It exports a service that another cluster exports with other properties. The export still takes effect.
    #[serde(untagged)]
    ExportConflict(ConflictKind),
}

impl Kind {
    /// Returns true if the object refers to something that is missing and may be created later.
    #[must_use]
    pub fn is_unresolved_reference(self) -> bool {
        matches!(self, Self::NoService | Self::NoSubset | Self::NoCluster | Self::NoCapacity | Self::NoObjective)
            || matches!(self, Self::NoPort | Self::NoEndpoints | Self::NoGateway | Self::NoSecret | Self::NoDelegate)
            || self == Self::NoProvider
    }

    /// Returns true if no part of the object takes effect.
    #[must_use]
    pub fn affects_whole_object(self) -> bool {
        matches!(self, Self::FullyInvalid | Self::Conflicted)
    }
}

/// The number of names in a reason. Further ones are only counted.
const MAX_NAMES: usize = 3;

/// Joins the first names for display, such as `a, b, c and 4 more`.
pub(super) fn join_names<'a>(all: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = all.len().saturating_sub(MAX_NAMES);
    let first = all.take(MAX_NAMES).map(String::as_str).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

/// An error in a part of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{file}:{line}: {field}: {reason}")]
pub struct Finding {
    /// The file.
    pub file: String,
    /// The position of its object in the file; `None` if it has no local one.
    pub position: Option<usize>,
    /// The line at which its object begins. It is set last, so that a line that moves makes no finding outdated.
    pub line: u64,
    /// The path of the field.
    pub field: String,
    /// The kind.
    pub kind: Kind,
    /// What is wrong, and what would be valid.
    pub reason: String,
    /// True if it reports no loss against Istio: a workload that moves from there is treated as before.
    pub is_advice: bool,
}

impl Finding {
    /// Marks it as advice, which blocks no migration.
    pub(crate) fn advice(self) -> Self {
        self.advice_if(true)
    }

    pub(crate) fn advice_if(self, is_advice: bool) -> Self {
        Self { is_advice, ..self }
    }
}
