//! The splits of a service in all clusters. They are a resource of their own, because earlier releases refuse a service
//! with a field that they do not know.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::is_default;
use crate::{
    name::{ClusterName, ServiceName},
    split::{Part, Split},
};

/// How clusters divide the requests for a service. Only a service whose route a rollout manages somewhere has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splits {
    /// The service.
    pub service: ServiceName,
    /// The splits of the local cluster, without endpoints. Gateways let other clusters reach these parts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub local: Vec<Split>,
    /// The splits of other clusters, which proxies follow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub remote: BTreeMap<ClusterName, Vec<Split>>,
}

impl Splits {
    /// Returns the key of a service's resource.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("split/{service}")
    }

    /// Returns the part with this Service name in the local split of a port.
    #[must_use]
    pub fn local_part(&self, port: u16, name: &str) -> Option<&Part> {
        let split = self.local.iter().find(|split| split.ports.contains(&port))?;
        split.parts.iter().find(|part| part.service.name() == name)
    }
}
