//! The configuration file of control. Everything else comes from its object sources and from the federation.

mod address;
mod options;

use std::{net::IpAddr, path::PathBuf, time::Duration};

pub use self::{
    address::{Address, InvalidAddress},
    options::Options,
};
use isthmus_dashboard::api::Prices;
use isthmus_kubernetes::ApiServerConfig;
use isthmus_mesh::{model::istio::Installation, statement::GatewayAddresses, telemetry::MeshConfig};
use isthmus_runtime::config::Common;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The configuration of control.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Settings that all roles share.
    pub common: Common,
    /// A directory of YAML objects. Exactly one of this and `kubernetes` is set.
    #[serde(default)]
    pub config_dir: Option<PathBuf>,
    /// The API server with the objects. Exactly one of this and `config_dir` is set.
    #[serde(default)]
    pub kubernetes: Option<ApiServerConfig>,
    /// The file of the cluster's federation key: PKCS#8 DER, mode 0600. The federation member uses the same key. On
    /// Kubernetes the file is synced with a Secret.
    #[serde(default)]
    pub federation_key: Option<PathBuf>,
    /// The address of the local federation member (port 15050).
    pub member: Address,
    /// Addresses at which sidecars reach the local gateways (TCP port 15444). If empty, they come from Kubernetes.
    #[serde(default)]
    pub gateways: Vec<Address>,
    /// Public addresses of the local gateways, by transport. If empty, they come from Kubernetes.
    #[serde(default)]
    pub advertise_gateways: GatewayAddresses,
    /// The workload whose service addresses DNS responses contain. `None`: the responses contain no addresses of
    /// services.
    #[serde(default)]
    pub dns_for: Option<IpAddr>,
    /// Zones of the cluster. If empty, they come from Kubernetes.
    #[serde(default)]
    pub zones: Vec<String>,
    /// The file with the injection settings, in section `injection`. Without it there are no webhooks. It needs
    /// `kubernetes`.
    #[serde(default)]
    pub injection: Option<PathBuf>,
    /// The port of the webhooks, for API servers that may not connect to the default, 15017.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_port: Option<u16>,
    /// Istio's `meshConfig`. An IstioOperator in `config_dir` replaces it.
    #[serde(default, deserialize_with = "valid_mesh_config", skip_serializing_if = "MeshConfig::is_default")]
    pub mesh_config: MeshConfig,
    /// The certificate authority.
    #[serde(default)]
    pub ca: Ca,
    /// The dashboard.
    #[serde(default)]
    pub dashboard: Dashboard,
    /// The Istio that runs in the same cluster while workloads move from it. `None`: there is none, and its roots are
    /// not trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub istio: Option<Istio>,
}

/// An installation of Istio next to this mesh. The defaults are those of Istio's own charts.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct Istio {
    /// The namespace of istiod, which has the ConfigMaps `istio-ca-root-cert` and `istio-ca-crl`.
    pub namespace: String,
    /// The address (`host:port`) of Istio's certificate authority. Its certificate is verified for that host.
    pub ca_address: String,
    /// Istio's name of this cluster.
    pub cluster_id: String,
    /// If true, Istio has ambient mode, and its proxies call by HBONE too.
    pub ambient: bool,
}

impl Istio {
    /// Returns what proxies get of it, before its roots have been read.
    pub(crate) fn installation(&self) -> Installation {
        let Self { ca_address, cluster_id, ambient, .. } = self.clone();
        Installation { ca_address, cluster_id, ambient, roots: None }
    }
}

impl Default for Istio {
    fn default() -> Self {
        Self {
            namespace: "istio-system".into(),
            ca_address: "istiod.istio-system.svc:15012".into(),
            cluster_id: "Kubernetes".into(),
            ambient: false,
        }
    }
}

/// Settings of the dashboard.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Dashboard {
    /// On Kubernetes, it is also served on the pod's address, to those who log in.
    pub https: bool,
    /// What traffic between clusters costs.
    pub prices: Prices,
}

impl Default for Dashboard {
    fn default() -> Self {
        Self { https: true, prices: Prices::default() }
    }
}

fn valid_mesh_config<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<MeshConfig, D::Error> {
    let config = MeshConfig::deserialize(deserializer)?;
    config.validate().map_err(|(field, reason)| serde::de::Error::custom(format!("meshConfig.{field}: {reason}")))?;
    Ok(config)
}

/// Settings of the certificate authority.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Ca {
    /// The directory of the CA's state; by default `ca` in the state directory.
    pub dir: Option<PathBuf>,
    /// A directory with a plugin CA in the layout of Istio's `cacerts`. It signs instead of a self-signed root. On
    /// Kubernetes the Secret `cacerts` is read instead.
    pub cacerts: Option<PathBuf>,
    /// Lifetime of workload certificates, in seconds.
    pub leaf_ttl_seconds: u64,
    /// Time between the announcement of a new plugin CA and its first signature, in seconds.
    pub announce_seconds: u64,
}

impl Default for Ca {
    /// Certificates live for a day: a stolen one soon expires, and the CA may be down overnight. A plugin CA is
    /// announced for five minutes: the kubelet updates the mounted ConfigMap with a pod's roots within two minutes, and
    /// proxies and remote clusters learn of a new root within seconds.
    fn default() -> Self {
        Self { dir: None, cacerts: None, leaf_ttl_seconds: 24 * 3600, announce_seconds: 300 }
    }
}

/// The source of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectSource<'a> {
    /// A directory.
    Files(&'a PathBuf),
    /// An API server.
    Kubernetes(&'a ApiServerConfig),
}

impl Config {
    /// Returns the configured source of objects.
    ///
    /// # Errors
    /// [`Error::ObjectSource`] if both sources are configured, or none.
    pub fn object_source(&self) -> Result<ObjectSource<'_>, Error> {
        match (&self.config_dir, &self.kubernetes) {
            (Some(directory), None) => Ok(ObjectSource::Files(directory)),
            (None, Some(api_server)) => Ok(ObjectSource::Kubernetes(api_server)),
            (Some(_), Some(_)) => Err(Error::ObjectSource("both `config_dir` and `kubernetes`")),
            (None, None) => Err(Error::ObjectSource("neither `config_dir` nor `kubernetes`")),
        }
    }

    /// Returns the directory of the CA's state.
    #[must_use]
    pub fn ca_dir(&self) -> PathBuf {
        self.ca.dir.clone().unwrap_or_else(|| self.common.state_dir.join("ca"))
    }

    /// Returns the file of the federation key.
    #[must_use]
    pub fn federation_key(&self) -> PathBuf {
        self.federation_key.clone().unwrap_or_else(|| self.common.state_dir.join("federation/key.der"))
    }

    /// Returns the time between the announcement of a plugin CA and its first signature.
    #[must_use]
    pub fn announce_duration(&self) -> Duration {
        Duration::from_secs(self.ca.announce_seconds)
    }

    /// Returns the lifetime of workload certificates.
    #[must_use]
    pub fn leaf_ttl(&self) -> Duration {
        Duration::from_secs(self.ca.leaf_ttl_seconds)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_runtime::config::parse_yaml;

    use super::*;

    const REQUIRED: &str = "common: {mesh: mesh.local, cluster: us-east, locality: {region: r, zone: z}, name: control, \
                        address: 127.70.1.1, state_dir: /s, enrolment: /e}\nfederation_key: /k\n\
                        member: isthmus-federation.isthmus-system.svc:15050\n";

    fn parse_with(source: &str) -> Result<Config, String> {
        parse_yaml(std::path::Path::new("f"), &format!("{REQUIRED}{source}\n")).map_err(|error| error.to_string())
    }

    #[test]
    fn exactly_one_object_source_is_required() {
        let config = parse_with("kubernetes: {}").unwrap();
        assert!(
            matches!(config.object_source(), Ok(ObjectSource::Kubernetes(api_server)) if api_server.namespace == "isthmus-system")
        );
        assert!(matches!(parse_with("config_dir: /c").unwrap().object_source(), Ok(ObjectSource::Files(_))));
        for (settings, expected) in [("", "neither"), ("config_dir: /c\nkubernetes: {}", "both")] {
            let error = parse_with(settings).unwrap().object_source().unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("write `config_dir"), "{error}");
        }
    }

    #[test]
    fn gateways_are_advertised_by_transport() {
        let config = parse_with("kubernetes: {}\nadvertise_gateways: {udp: [\"u.example:443\"], tcp: []}").unwrap();
        assert_eq!(config.advertise_gateways, GatewayAddresses { udp: vec!["u.example:443".into()], tcp: vec![] });
        assert!(parse_with("kubernetes: {}").unwrap().advertise_gateways.is_empty());
    }

    #[test]
    fn the_section_istio_is_optional_and_has_the_defaults_of_istio() {
        assert_eq!(parse_with("kubernetes: {}").unwrap().istio, None);
        let config = parse_with("kubernetes: {}\nistio: {clusterId: east, caAddress: \"csr.certs.svc:443\"}").unwrap();
        let expected = Istio { cluster_id: "east".into(), ca_address: "csr.certs.svc:443".into(), ..Istio::default() };
        assert_eq!(config.istio, Some(expected));
    }

    #[test]
    fn invalid_addresses_and_unknown_settings_are_errors() {
        let error = parse_with("kubernetes: {colour: red}").unwrap_err();
        assert!(error.contains("colour"), "{error}");
        let error = parse_with("kubernetes: {}\ngateways: [nowhere]").unwrap_err();
        assert!(error.contains("\"nowhere\" is not an address; write host:port"), "{error}");
    }
}
