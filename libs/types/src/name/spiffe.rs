//! SPIFFE identities of workloads and of the mesh's components.

use std::{fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{InvalidName, TrustDomain, check_domain, check_label, invalid};

/// `spiffe://<trust-domain>/ns/<namespace>/sa/<service account>` (SPIFFE ID specification; Istio's path form).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SpiffeId(Arc<Parts>);

/// The parts are behind one pointer, because each group of endpoints has a set of identities, and the smallest set has
/// room for eleven.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Parts {
    trust_domain: TrustDomain,
    namespace: Box<str>,
    service_account: Box<str>,
}

/// The namespace of the mesh's own components. It is part of the identities by which they know each other.
pub const SYSTEM_NAMESPACE: &str = "isthmus-system";
/// The audience of the service account tokens by which pods enrol.
pub const TOKEN_AUDIENCE: &str = "isthmus.dev";

impl SpiffeId {
    /// The identity of a component of the mesh: `spiffe://<trust-domain>/ns/isthmus-system/sa/<component>`.
    ///
    /// # Errors
    /// When the component is not a name.
    pub fn system(trust_domain: &TrustDomain, component: &str) -> Result<Self, InvalidName> {
        Self::new(trust_domain.clone(), SYSTEM_NAMESPACE, component)
    }
    /// Returns true if this is the identity of that component (`control`, `federation` or `gateway`) of its cluster.
    #[must_use]
    pub fn is_system(&self, component: &str) -> bool {
        self.namespace() == SYSTEM_NAMESPACE && self.service_account() == component
    }
    /// Makes an identity of its parts.
    ///
    /// # Errors
    /// Fails if the namespace or the service account is not a valid name.
    pub fn new(trust_domain: TrustDomain, namespace: &str, service_account: &str) -> Result<Self, InvalidName> {
        check_label("a namespace", namespace)?;
        check_domain("a service account", service_account)?;
        Ok(Self(Arc::new(Parts { trust_domain, namespace: namespace.into(), service_account: service_account.into() })))
    }
    /// The trust domain.
    #[must_use]
    pub fn trust_domain(&self) -> &TrustDomain {
        &self.0.trust_domain
    }
    /// The namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.0.namespace
    }
    /// The service account.
    #[must_use]
    pub fn service_account(&self) -> &str {
        &self.0.service_account
    }
}

impl FromStr for SpiffeId {
    type Err = InvalidName;
    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let what = "a SPIFFE id";
        let path = text.strip_prefix("spiffe://").ok_or_else(|| invalid(what, text, "it must begin with spiffe://"))?;
        let mut segments = path.split('/');
        let (Some(domain), Some("ns"), Some(namespace), Some("sa"), Some(account), None) =
            (segments.next(), segments.next(), segments.next(), segments.next(), segments.next(), segments.next())
        else {
            return Err(invalid(what, text, "it must read spiffe://<trust-domain>/ns/<namespace>/sa/<account>"));
        };
        Self::new(domain.parse()?, namespace, account)
    }
}
impl TryFrom<String> for SpiffeId {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, InvalidName> {
        text.parse()
    }
}
impl From<SpiffeId> for String {
    fn from(id: SpiffeId) -> Self {
        id.to_string()
    }
}
impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "spiffe://{}/ns/{}/sa/{}", self.trust_domain(), self.namespace(), self.service_account())
    }
}
impl fmt::Debug for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
