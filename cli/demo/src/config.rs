//! The configuration of an application.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_types::name::ClusterName;
use serde::{Deserialize, Serialize};

/// The port of all Bookinfo services.
pub const HTTP_PORT: u16 = 9080;
/// The TCP port of the echo, where the server speaks first.
pub const TCP_PORT: u16 = 9000;

/// The applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum App {
    /// The product page. It calls details and reviews.
    Productpage,
    /// The details of a book.
    Details,
    /// The reviews of a book. v2 and v3 call ratings.
    Reviews,
    /// The ratings of a book.
    Ratings,
    /// Returns what it received.
    Echo,
}

/// The whole configuration of an application.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AppConfig {
    /// The application to run.
    pub app: App,
    /// Its version, such as `v1`.
    pub version: String,
    /// The name of the workload.
    pub workload: String,
    /// The cluster of the workload.
    pub cluster: ClusterName,
    /// The zone of the workload.
    pub zone: String,
    /// The address to listen on.
    pub address: IpAddr,
    /// The port for HTTP/1.1, HTTP/2, gRPC and WebSocket.
    #[serde(default = "http_port")]
    pub http_port: u16,
    /// The port for TCP. Only the echo listens there.
    #[serde(default = "tcp_port")]
    pub tcp_port: u16,
    /// The sidecar's explicit proxy, through which all calls go. None: calls go directly, because traffic is captured.
    #[serde(default)]
    pub proxy: Option<SocketAddr>,
    /// The domain to append to service names. Empty: none.
    #[serde(default = "domain")]
    pub domain: String,
}

/// The name of the pod names no application.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error(
    "a pod named {0:?} is none of Bookinfo's; they are named <application>-<version>-..., as reviews-v2-5d9cf8-x2k4q"
)]
pub struct UnknownPodName(String);

impl AppConfig {
    /// Returns the configuration for a pod of Istio's Bookinfo sample. The pod's name has the application and the
    /// version.
    ///
    /// # Errors
    /// [`UnknownPodName`] if the name has none.
    pub fn from_pod_name(name: &str, cluster: ClusterName) -> Result<Self, UnknownPodName> {
        let none = || UnknownPodName(name.to_owned());
        let (app, rest) = name.split_once('-').ok_or_else(none)?;
        let version = rest.split('-').next().filter(|version| version.starts_with('v')).ok_or_else(none)?;
        let app = App::deserialize(serde::de::value::StrDeserializer::<serde::de::value::Error>::new(app));
        Ok(Self {
            app: app.map_err(|_| none())?,
            version: version.to_owned(),
            workload: name.to_owned(),
            cluster,
            zone: String::new(),
            address: IpAddr::from([0, 0, 0, 0]),
            http_port: HTTP_PORT,
            tcp_port: TCP_PORT,
            proxy: None,
            domain: String::new(),
        })
    }
}

fn http_port() -> u16 {
    HTTP_PORT
}

fn tcp_port() -> u16 {
    TCP_PORT
}

fn domain() -> String {
    "bookinfo.svc.clusterset.local".into()
}

/// The server that sent a response.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ServerInfo {
    /// The name of the workload.
    pub workload: Arc<str>,
    /// Its version.
    pub version: Arc<str>,
    /// Its cluster.
    pub cluster: Arc<str>,
    /// Its zone.
    pub zone: Arc<str>,
}

impl From<&AppConfig> for ServerInfo {
    fn from(config: &AppConfig) -> Self {
        Self {
            workload: config.workload.as_str().into(),
            version: config.version.as_str().into(),
            cluster: config.cluster.as_str().into(),
            zone: config.zone.as_str().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_application_and_version_come_from_the_pod_name() {
        let of = |name: &str| AppConfig::from_pod_name(name, "here".parse().unwrap());
        let reviews = of("reviews-v2-5d9cf8-x2k4q").unwrap();
        assert_eq!((reviews.app, reviews.version.as_str()), (App::Reviews, "v2"));
        for wrong in ["reviews", "reviews-5d9c-x", "cart-v1-5d9c-x"] {
            assert_eq!(of(wrong).unwrap_err(), UnknownPodName(wrong.into()));
        }
    }
}
