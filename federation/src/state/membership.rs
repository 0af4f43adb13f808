//! Membership changes, signed by the cluster that makes them. Each change names the key or generation that it applies
//! to, so repeating an old one has no effect.

use isthmus_wire::{
    federation::SignedMembershipChange,
    signing::{self, FederationKey},
};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{
    Blob, Command,
    plan::{Agreement, Plan},
};

/// A change of members, tokens or operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "deed", rename_all = "camelCase", deny_unknown_fields)]
pub enum MembershipChange {
    /// Issues a token.
    #[serde(rename = "token")]
    IssueToken {
        /// A random id.
        id: String,
        /// The cluster that may redeem it.
        cluster: String,
        /// SHA-256 of the token's secret.
        hash: Blob,
        /// The expiry in Unix seconds.
        expires: u64,
    },
    /// Ejects a cluster. Its key can never join again.
    Eject {
        /// The cluster.
        cluster: String,
        /// The federation key of the cluster, or the key that it had before all rotations. If the cluster has joined again
        /// with another key, the change does not apply.
        key: Blob,
    },
    /// Replaces the operators of the mesh (docs/architecture/decisions.md, 10).
    #[serde(rename = "operators")]
    SetOperators {
        /// All operators.
        clusters: Vec<String>,
        /// The current generation plus one.
        generation: u64,
    },
    /// Begins a generation without lost clusters. It is part of a history, but never a valid log entry. Since release
    /// 0.4.0.
    TakeOver {
        /// What it does.
        plan: Plan,
        /// The agreements of all survivors.
        agreements: Vec<Agreement>,
    },
}

impl Command {
    /// Returns the content of a takeover, without verifying it.
    pub(super) fn takeover(&self) -> Option<(Plan, Vec<Agreement>)> {
        let Self::ChangeMembership { change } = self else { return None };
        let signed = SignedMembershipChange::decode(change.0.as_slice()).ok()?;
        match serde_json::from_slice(&signed.content).ok()? {
            MembershipChange::TakeOver { plan, agreements } => Some((plan, agreements)),
            _ => None,
        }
    }
}

impl MembershipChange {
    /// Signs the change with the key of `cluster`, and returns the command for the log.
    #[must_use]
    pub fn sign(&self, mesh: &str, cluster: &str, key: &FederationKey) -> Command {
        Command::ChangeMembership { change: Blob(self.signed(mesh, cluster, key).encode_to_vec()) }
    }

    pub(super) fn signed(&self, mesh: &str, cluster: &str, key: &FederationKey) -> SignedMembershipChange {
        sign_content(self, mesh, cluster, key)
    }

    /// Decodes and verifies a change, and returns it with its author. `key_of` returns the federation key of a member,
    /// or the reason why the cluster is not one.
    pub(super) fn decode_verified(
        encoded: &Blob,
        mesh: &str,
        key_of: impl FnOnce(&str) -> Result<Vec<u8>, String>,
    ) -> Result<(String, Self), String> {
        let malformed = |error: &dyn std::fmt::Display| format!("malformed membership change: {error}");
        let signed = SignedMembershipChange::decode(encoded.0.as_slice()).map_err(|error| malformed(&error))?;
        verify_envelope(&signed, mesh, &key_of(&signed.cluster)?)?;
        let change = serde_json::from_slice(&signed.content).map_err(|error| malformed(&error))?;
        Ok((signed.cluster, change))
    }
}

pub(super) fn sign_content(
    change: &impl Serialize,
    mesh: &str,
    cluster: &str,
    key: &FederationKey,
) -> SignedMembershipChange {
    let content = serde_json::to_vec(change).unwrap_or_default();
    let mut signed = SignedMembershipChange {
        mesh: mesh.into(),
        cluster: cluster.into(),
        content,
        ..SignedMembershipChange::default()
    };
    key.sign_membership_change(&mut signed);
    signed
}

pub(super) fn verify_envelope(signed: &SignedMembershipChange, mesh: &str, key: &[u8]) -> Result<(), String> {
    if signed.mesh != mesh {
        return Err(format!("the membership change is for mesh {:?}, not for {mesh:?}", signed.mesh));
    }
    signing::verify_membership_change(signed, key).map_err(|error| error.to_string())
}
