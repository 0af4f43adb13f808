//! The answer of `GET trust`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Certificates, and who accepts them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Trust {
    /// The trust domain of each cluster that has reported.
    pub domains: Vec<TrustDomain>,
    /// Who accepts whom.
    pub accepts: Vec<Acceptance>,
    /// Other certificates that expire.
    pub other: Vec<OtherCertificate>,
    /// Recently refused connections, newest first.
    pub refused: Vec<RefusedConnection>,
}

/// The certificate authority of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TrustDomain {
    /// The cluster.
    pub cluster: String,
    /// Its trust domain.
    pub trust_domain: String,
    /// The certificates of its trust bundle.
    pub roots: Vec<Root>,
    /// The rotation that is under way.
    pub rotation: Option<Rotation>,
    /// The certificates of its sidecars and gateways.
    pub leaves: Leaves,
}

/// What a certificate of a trust bundle does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RootRole {
    /// It signs new certificates.
    #[default]
    Signing,
    /// It signs once the other clusters have had time to accept it.
    Announced,
    /// It is trusted until the certificates that it signed have expired.
    Retiring,
}

/// A certificate of a trust bundle.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Root {
    /// The first bytes of its SHA-256.
    pub fingerprint: String,
    /// What it does.
    pub role: RootRole,
    /// `own` or `cacerts`; empty if not known.
    pub source: String,
    /// The start of its validity.
    pub not_before_ms: u64,
    /// The end of its validity.
    pub not_after_ms: u64,
}

/// The replacement of a signing certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Rotation {
    /// The last step that is done.
    pub stage: String,
    /// All steps.
    pub steps: Vec<String>,
    /// The number of steps that are done.
    pub done: usize,
    /// When the next step is due.
    pub next_ms: Option<u64>,
}

/// The certificates of connected sidecars and gateways.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Leaves {
    /// Their number.
    pub count: u32,
    /// The lifetime of a new one.
    pub lifetime_ms: u64,
    /// When the first of them expires.
    pub soonest_ms: Option<u64>,
}

/// Whether one cluster accepts the certificates of one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Acceptance {
    /// The cluster that verifies.
    pub by: String,
    /// The cluster that signs.
    pub of: String,
    /// True if `by` trusts the signing certificate of `of`.
    pub accepted: Option<bool>,
    /// The number of services of `of` that clients in `by` may use.
    pub services: usize,
}

/// A certificate outside of the trust bundles.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OtherCertificate {
    /// What it is for.
    pub name: String,
    /// The start of its validity.
    pub not_before_ms: u64,
    /// The end of its validity.
    pub not_after_ms: u64,
}

/// Connections that were refused for the same reason.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedConnection {
    /// When the last one was refused.
    pub at_ms: u64,
    /// The cluster that refused them.
    pub cluster: String,
    /// The client's identity or, without a proven one, its address.
    pub peer: String,
    /// The service or gateway that refused them.
    pub asked: String,
    /// The reason.
    pub why: String,
    /// Their number.
    pub count: u64,
}
