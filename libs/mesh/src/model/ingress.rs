//! What an ingress serves: one [`Ingress`] for each Gateway, of Istio or of Gateway API.
//!
//! An ingress is a proxy without an application, which listens on the ports of the Gateways that select it. An egress
//! gateway is the same proxy. Host names are in lower case: a name, `*.suffix` for one or more labels, or `*`.

mod names;
mod own_gateways;
mod routes;
mod tls;

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

pub use self::{
    names::{GatewayNames, ISTIO_NAMES_VALUE, OWN_GATEWAYS},
    own_gateways::{INGRESS_NAMES_VALUE, OwnGateway, OwnGateways, is_own_ingress},
    routes::{AttachedHost, IngressRoutes, MAX_ROUTE_BYTES, Rank},
    tls::{CIPHER_SUITES, CURVES, ClientValidation, CredentialSource, ServerTls, Termination, TlsVersion},
};
use super::{HttpRoute, StreamRoute, is_default};
pub use crate::ingress_settings::{
    ClientCertDetails, IngressNames, IngressNamespace, Normalization, PathNormalization, ProxyProtocol, Settings,
    Topology,
};
use crate::name::SYSTEM_NAMESPACE;

/// The namespaces whose ingresses serve the Gateways of all namespaces. Any other serves those of its own.
pub const SHARED_NAMESPACES: [&str; 4] = [SYSTEM_NAMESPACE, "istio-system", "istio-ingress", "istio-egress"];
/// The service account of the mesh's own ingress.
pub const INGRESS_ACCOUNT: &str = "ingressgateway";
/// The service account of the mesh's own egress gateway.
pub const EGRESS_ACCOUNT: &str = "egressgateway";
/// The ports of the Services of both, each with its target port. They are those of `istioctl install`.
pub const TARGET_PORTS: [(u16, u16); 2] = [(80, 8080), (443, 8443)];

/// Returns the labels by which Gateways select the mesh's own gateway with this service account.
#[must_use]
pub fn own_labels(account: &str) -> BTreeMap<String, String> {
    [("istio".into(), account.into()), ("app".into(), format!("istio-{account}"))].into()
}

/// A Gateway with its routes. If it has many, its HTTP and TLS routes are in [`IngressRoutes`] instead.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ingress {
    /// The namespace of the Gateway.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The API that it is written in.
    pub api: Api,
    /// When it was created, in Unix milliseconds. Of two that conflict, the older one is served.
    pub created_ms: u64,
    /// The labels of the proxies that serve it. Empty: all.
    pub selector: BTreeMap<String, String>,
    /// True if only proxies of its own namespace serve it, and none of [`SHARED_NAMESPACES`].
    pub own_namespace_only: bool,
    /// Its servers, which Gateway API calls listeners.
    pub servers: Vec<Server>,
    /// The Services that may be those of its proxies, and that lead a port of a server to another one.
    pub services: Vec<ServicePorts>,
}

/// The target ports of a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServicePorts {
    /// The namespace of its pods.
    pub namespace: String,
    /// Their labels.
    pub selector: BTreeMap<String, String>,
    /// Each port with its target.
    pub ports: Vec<(u16, u16)>,
}

impl Ingress {
    /// Returns its key in the feed.
    #[must_use]
    pub fn key(&self) -> String {
        Self::key_of(self.api, &self.namespace, &self.name)
    }

    /// Returns the key of a Gateway in the feed.
    #[must_use]
    pub fn key_of(api: Api, namespace: &str, name: &str) -> String {
        let api = if api == Api::Istio { "istio" } else { "gateway-api" };
        format!("ingress/{namespace}/{api}/{name}")
    }

    /// Returns true if a proxy in this namespace and with these labels serves it.
    #[must_use]
    pub fn selects(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        let is_shared = !self.own_namespace_only && SHARED_NAMESPACES.contains(&namespace);
        (is_shared || self.namespace == namespace) && has_all(labels, &self.selector)
    }

    /// Returns the port to which a Service of such a proxy leads the port of a server.
    #[must_use]
    pub fn target_port(&self, port: u16, namespace: &str, labels: &BTreeMap<String, String>) -> Option<u16> {
        let own = self.services.iter().filter(|one| one.namespace == namespace && has_all(labels, &one.selector));
        own.flat_map(|service| &service.ports).find(|(from, _)| *from == port).map(|(_, target)| *target)
    }
}

fn has_all(labels: &BTreeMap<String, String>, selector: &BTreeMap<String, String>) -> bool {
    selector.iter().all(|(label, value)| labels.get(label) == Some(value))
}

/// The two APIs differ in how a request finds its routes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Api {
    /// The servers of a port without TLS share their virtual hosts. Only the most specific virtual host is tried.
    #[default]
    Istio,
    /// The most specific server takes the request. All its virtual hosts that match are tried, the most specific first.
    GatewayApi,
}

/// What is served on a port for some hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    /// The number by which [`IngressRoutes`] refer to it, since wire version 3. It is 0 if it has all its routes itself.
    #[serde(skip_serializing_if = "is_default")]
    pub id: u64,
    /// The port as the Gateway has it. If it is a port of a Service of the proxy, that listens on the target port.
    pub port: u16,
    /// The address to listen on. `None`: that of the proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub bind: Option<IpAddr>,
    /// The names for which it is chosen: by SNI with TLS, else by the request's host.
    pub hosts: Vec<String>,
    /// What it does about TLS.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: ServerTls,
    /// True if requests that did not come by HTTPS are redirected to it.
    #[serde(skip_serializing_if = "is_default")]
    pub https_redirect: bool,
    /// True if calls in gRPC-Web are translated to gRPC.
    #[serde(skip_serializing_if = "is_default")]
    pub grpc_web: bool,
    /// Its routes.
    pub routes: ServerRoutes,
}

impl Server {
    /// Returns true if it takes only the names that it has routes for, and leaves the others to further servers of the port.
    #[must_use]
    pub fn takes_names_of_routes(&self, api: Api) -> bool {
        api == Api::Istio && matches!(self.tls, ServerTls::Passthrough)
    }
}

/// The routes of a server, which also say what it reads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ServerRoutes {
    /// HTTP requests.
    Http(Vec<VirtualHost>),
    /// Bytes. The first route that matches takes the connection.
    Stream(Vec<StreamRoute>),
}

impl Default for ServerRoutes {
    fn default() -> Self {
        Self::Http(vec![])
    }
}

/// The routes for some hosts. If several of a server have a host, their routes follow each other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VirtualHost {
    /// The hosts.
    pub hosts: Vec<String>,
    /// The routes. The first that matches takes the request.
    pub routes: Vec<HttpRoute>,
}
