//! `meshConfig.ingressNames`: the names of a gateway of Istio's Helm chart, which the mesh's own ingress takes.

use serde::{Deserialize, Serialize};

use crate::name::{ServiceName, SpiffeId};

/// The longest name of a Service, and the longest value of a label.
const MAX_NAME_BYTES: usize = 63;

/// The names. As in Istio's chart, all follow from `name` unless they are set.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct IngressNames {
    /// The name of the Service, which is that of the Helm release.
    pub name: InlineName,
    /// The namespace.
    #[serde(default)]
    pub namespace: IngressNamespace,
    /// The service account. `None`: `name`.
    pub service_account: Option<InlineName>,
    /// The label `app`. `None`: `name`.
    pub app_label: Option<InlineName>,
    /// The label `istio`. `None`: `name` without a leading `istio-`.
    pub istio_label: Option<InlineName>,
}

impl IngressNames {
    /// Returns the identity of the ingress.
    #[must_use]
    pub fn identity(&self) -> IngressIdentity {
        IngressIdentity { namespace: self.namespace, service_account: self.service_account.unwrap_or(self.name) }
    }
}

/// A namespace of Istio's ingresses. In any other, the ingress would serve only the Gateways of that namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IngressNamespace {
    /// `istio-ingress`.
    #[default]
    IstioIngress,
    /// `istio-system`.
    IstioSystem,
}

impl IngressNamespace {
    /// The names of all.
    pub const NAMES: [&str; 2] = [Self::IstioIngress.as_str(), Self::IstioSystem.as_str()];

    /// Returns its name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::IstioIngress => "istio-ingress",
            Self::IstioSystem => "istio-system",
        }
    }
}

/// The identity of the ingress, without a trust domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressIdentity {
    /// Its namespace.
    pub namespace: IngressNamespace,
    /// Its service account.
    pub service_account: InlineName,
}

impl IngressIdentity {
    /// Returns true for this identity in any trust domain.
    #[must_use]
    pub fn matches(&self, identity: &SpiffeId) -> bool {
        identity.namespace() == self.namespace.as_str() && identity.service_account() == self.service_account.as_str()
    }
}

/// A DNS label, padded with zeros. It has no allocation, because the settings of ingresses are `Copy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct InlineName([u8; MAX_NAME_BYTES]);

impl InlineName {
    /// Returns the name.
    #[must_use]
    #[expect(clippy::expect_used, reason = "the only constructor copies a whole String")]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("it is UTF-8").trim_end_matches('\0')
    }
}

impl TryFrom<String> for InlineName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut bytes = [0; MAX_NAME_BYTES];
        let is_label = ServiceName::new(&text, "any").is_ok();
        let Some(start) = bytes.get_mut(..text.len()).filter(|_| is_label) else {
            return Err(format!("\"{text:.80}\" is no DNS label; use at most {MAX_NAME_BYTES} of a-z, 0-9 and '-'"));
        };
        start.copy_from_slice(text.as_bytes());
        Ok(Self(bytes))
    }
}

impl From<InlineName> for String {
    fn from(name: InlineName) -> Self {
        name.as_str().to_owned()
    }
}
