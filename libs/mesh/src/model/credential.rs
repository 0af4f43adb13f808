//! Certificates and keys from Secrets. Each resource is for one service account, and the feed sends it only to proxies
//! that have proven this identity.

pub use isthmus_types::certificates::Pem;
use serde::{Deserialize, Serialize};

/// The annotation that lists the service accounts of a Secret's namespace whose proxies may read it, with commas.
pub const READERS_ANNOTATION: &str = "isthmus.dev/service-accounts";
/// The largest value of a Secret, as in Kubernetes. A larger one counts as missing.
pub const MAX_BYTES: usize = 1 << 20;

/// The content of a Secret for the proxies of one service account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Credential {
    /// The namespace of the proxies.
    pub namespace: String,
    /// Their service account.
    pub service_account: String,
    /// The name by which other resources refer to it.
    pub name: String,
    /// The content.
    pub pem: Pem,
}

impl Credential {
    /// Returns its key in the feed.
    #[must_use]
    pub fn key(&self) -> String {
        format!("credential/{}/{}/{}", self.namespace, self.service_account, self.name)
    }
}

/// Returns the name of the credential for a `credentialName` in an object of this namespace.
#[must_use]
pub fn reference(namespace: &str, credential_name: &str) -> String {
    format!("{namespace}:{credential_name}")
}

/// Removes the byte order marks that editors on Windows write, and that hide the first line from a parser of PEM. A
/// chain that was joined from such files has several.
#[must_use]
pub fn without_byte_order_marks(pem: &str) -> String {
    pem.replace('\u{feff}', "")
}
