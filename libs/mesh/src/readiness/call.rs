//! A call that has succeeded, and the workload that made it. Paths, headers and tokens are not part of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use crate::{model::is_default, name::ServiceName};

/// The requests or connections of a workload that have the same host, port and destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Call {
    /// The host as the application wrote it, in lower case. For the address of a service, it is the full name that
    /// resolves to that address. For an ingress, it is the full name of the route's destination.
    pub host: String,
    /// The port that belongs to `host`.
    pub port: u16,
    /// True if the proxy did not read the connection as HTTP.
    #[serde(skip_serializing_if = "is_default")]
    pub is_tcp: bool,
    /// The service that the route chose. `None`: the call left the mesh, or the proxy did not say.
    #[serde(skip_serializing_if = "is_default")]
    pub destination: Option<ServiceName>,
    /// The subset that the route chose.
    #[serde(skip_serializing_if = "is_default")]
    pub subset: Option<String>,
    /// The methods of the requests. Empty: they are not known.
    #[serde(skip_serializing_if = "is_default")]
    pub methods: BTreeSet<String>,
}

impl Call {
    /// Returns an HTTP call of which nothing else is known.
    #[must_use]
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port, ..Self::default() }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// A workload that makes calls, as routes and policies see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Caller {
    /// Its name in the graph of traffic, such as `shop/orders`.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its service account.
    pub service_account: String,
    /// The labels of one of its pods.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// The address of that pod. Only the policies of its own cluster see it.
    #[serde(skip_serializing_if = "is_default")]
    pub address: Option<IpAddr>,
    /// True for an ingress, whose calls follow the routes of Gateways instead of those of services.
    #[serde(skip_serializing_if = "is_default")]
    pub is_ingress: bool,
}

impl Caller {
    /// Returns a workload without labels.
    #[must_use]
    pub fn new(name: impl Into<String>, namespace: impl Into<String>, service_account: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            namespace: namespace.into(),
            service_account: service_account.into(),
            ..Self::default()
        }
    }
}
