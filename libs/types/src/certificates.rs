//! Certificates and keys as text, in the forms in which they travel between processes.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::name::TrustDomain;

/// Certificates and a key in PEM. What is missing is empty.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Pem {
    /// A certificate, followed by its issuers.
    pub chain: String,
    /// The key of that certificate. Dumps hide the field by this name.
    pub private_key: String,
    /// The roots by which peers are verified.
    pub roots: String,
    /// Certificate revocation lists.
    pub revocations: String,
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").field("chain", &self.chain).field("roots", &self.roots).finish_non_exhaustive()
    }
}

/// The root certificates of all trust domains, DER in base64. A certificate chain is valid only with the roots of its
/// own trust domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrustBundles {
    /// The certificates and revocation lists by trust domain, as in [`crate::statement::TrustBundle`].
    pub roots: BTreeMap<TrustDomain, Vec<String>>,
}
