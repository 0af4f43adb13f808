//! Validates the registrations of workloads.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{CapturedPorts, EndpointState},
    name::{EndpointId, Locality, SpiffeId},
};
use serde::{Deserialize, Serialize};

/// Most labels of one workload. Kubernetes' own tools become slow long before.
const MAX_LABELS: usize = 64;
/// Longest label in bytes, name and value together: 253 + 1 + 63 and 63, as in Kubernetes.
const MAX_LABEL_BYTES: usize = 380;
/// Longest region or zone in bytes: the value of a label in Kubernetes has at most 63.
const MAX_LOCALITY_BYTES: usize = 253;

/// A workload as its sidecar registered it, after validation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredWorkload {
    /// The name of the workload, unique in the cluster.
    pub workload: EndpointId,
    /// Its identity. The endpoint is in the same namespace.
    pub identity: SpiffeId,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The address at which its sidecar accepts mTLS connections.
    pub inbound: std::net::SocketAddr,
    /// Its region and zone.
    pub locality: Locality,
    /// Its state, as the sidecar reports it.
    pub state: EndpointState,
    /// Relative weight.
    pub weight: u32,
    /// True if its sidecar is of a release that does not enforce security policies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_older: bool,
    /// True if it has no sidecar, and the proxy of its node has registered it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ambient: bool,
    /// The ports for which its sidecar accepts mutual TLS from clients that call its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captured_ports: Option<CapturedPorts>,
    /// True if its sidecar also accepts mutual TLS at the captured ports themselves, as it does since release 0.4.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mtls_at_ports: bool,
}

/// The reason why a registration is rejected.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum RegistrationError {
    /// The identity belongs to another namespace.
    #[error(
        "{identity} registers workload {workload:?} in namespace {namespace:?}, but may register only in its own \
         namespace {allowed:?}"
    )]
    Namespace {
        /// The identity of the caller.
        identity: SpiffeId,
        /// The name of the workload.
        workload: String,
        /// The namespace in the registration.
        namespace: String,
        /// The namespace of the identity.
        allowed: String,
    },
    /// Another identity uses the name.
    #[error("workload name {workload:?} is used by {holder}; {identity} cannot use it too")]
    NameTaken {
        /// The name of the workload.
        workload: String,
        /// The identity that uses it.
        holder: SpiffeId,
        /// The identity that tried to register it.
        identity: SpiffeId,
    },
    /// A field has an invalid value.
    #[error("registration of workload {workload:?}: {field} {value:?}: {reason}")]
    InvalidField {
        /// The name of the workload.
        workload: String,
        /// The name of the field.
        field: &'static str,
        /// Its value.
        value: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// Validates a registration and compares it with the identity of its sender.
///
/// # Errors
/// [`RegistrationError::Namespace`], [`RegistrationError::InvalidField`].
pub fn check(
    identity: &SpiffeId,
    registration: &isthmus_wire::feed::Registration,
) -> Result<RegisteredWorkload, RegistrationError> {
    let field = |field, value: &str, reason: String| RegistrationError::InvalidField {
        workload: registration.workload.chars().take(300).collect(),
        field,
        value: value.chars().take(300).collect(),
        reason,
    };
    let workload =
        registration.workload.parse().map_err(|error| field("workload", &registration.workload, format!("{error}")))?;
    if registration.namespace != identity.namespace() {
        return Err(RegistrationError::Namespace {
            identity: identity.clone(),
            workload: registration.workload.clone(),
            namespace: registration.namespace.chars().take(300).collect(),
            allowed: identity.namespace().to_owned(),
        });
    }
    if registration.labels.len() > MAX_LABELS
        || registration.labels.iter().any(|(key, value)| key.len() + value.len() > MAX_LABEL_BYTES)
    {
        let reason = format!("at most {MAX_LABELS} labels of {MAX_LABEL_BYTES} bytes are allowed");
        return Err(field("labels", &registration.labels.len().to_string(), reason));
    }
    for (name, value) in [("region", &registration.region), ("zone", &registration.zone)] {
        if value.len() > MAX_LOCALITY_BYTES {
            return Err(field(name, value, format!("at most {MAX_LOCALITY_BYTES} bytes are allowed")));
        }
    }
    let inbound =
        registration.inbound.parse().map_err(|error| field("inbound", &registration.inbound, format!("{error}")))?;
    let state = match registration.state.as_str() {
        "ready" => EndpointState::Ready,
        "draining" => EndpointState::Draining,
        "unready" => EndpointState::Unready,
        other => return Err(field("state", other, "it must be ready, draining or unready".into())),
    };
    let captured_ports = registration.captured_ports.as_ref().map(|sent| {
        captured_ports(sent).ok_or_else(|| {
            let reason = format!("at most {} ports up to 65535 are allowed", CapturedPorts::MAX_LISTED);
            field("captured_ports", &sent.ports.len().to_string(), reason)
        })
    });
    Ok(RegisteredWorkload {
        workload,
        identity: identity.clone(),
        labels: registration.labels.clone().into_iter().collect(),
        inbound,
        locality: Locality { region: registration.region.clone(), zone: registration.zone.clone() },
        state,
        // A sidecar does not choose its part of the requests.
        weight: 1,
        is_older: false,
        is_ambient: false,
        captured_ports: captured_ports.transpose()?,
        mtls_at_ports: registration.captured_ports.as_ref().is_some_and(|ports| ports.accept_mtls),
    })
}

/// Converts the ports of a registration. `None`: there are too many, or one is no port.
fn captured_ports(sent: &isthmus_wire::feed::CapturedPorts) -> Option<CapturedPorts> {
    if sent.ports.len() > CapturedPorts::MAX_LISTED {
        return None;
    }
    let ports = sent.ports.iter().map(|port| u16::try_from(*port).ok()).collect::<Option<_>>()?;
    Some(if sent.all_except { CapturedPorts::AllExcept(ports) } else { CapturedPorts::Only(ports) })
}
