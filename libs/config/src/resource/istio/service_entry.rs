//! ServiceEntry (`networking.istio.io`): adds hosts to the services of the mesh.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use isthmus_mesh::{
    name::{InvalidName, ServiceName},
    request::external_hosts::is_automatic,
};
use serde::Deserialize;

use super::workload_entry::WorkloadEntrySpec;

/// The most hosts, addresses and ports of one object, as in Istio.
const MAX_ITEMS: usize = 256;
/// The most endpoints of one object, as in Istio.
const MAX_ENDPOINTS: usize = 4096;
/// The protocols in which a client does not name its server.
const OPAQUE_PROTOCOLS: [&str; 5] = ["TCP", "MONGO", "MYSQL", "REDIS", "UDP"];
/// All other protocols of a port.
const NAMING_PROTOCOLS: [&str; 8] = ["", "HTTP", "HTTP_PROXY", "GRPC-WEB", "HTTP2", "GRPC", "HTTPS", "TLS"];
/// The label that turns automatic addresses off with `false`.
pub const AUTOALLOCATE_LABEL: &str = "networking.istio.io/enable-autoallocate-ip";
/// The annotation in which the document of an object from the API server has Istio's `status.addresses`: pairs
/// `host=address`, separated by commas.
pub const ALLOCATED_ANNOTATION: &str = "isthmus.dev/allocated-addresses";

/// `spec` of a ServiceEntry.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ServiceEntrySpec {
    /// Host names. They may begin with `*.`.
    pub hosts: Vec<String>,
    /// The addresses or CIDR blocks by which clients call the hosts.
    pub addresses: Vec<String>,
    /// The ports.
    pub ports: Vec<EntryPort>,
    /// Whether the endpoints may belong to the mesh.
    pub location: Location,
    /// How a proxy finds the addresses of the endpoints.
    pub resolution: Resolution,
    /// The endpoints.
    pub endpoints: Vec<WorkloadEntrySpec>,
    /// Selects pods and WorkloadEntries of the namespace as endpoints.
    pub workload_selector: Option<LabelSelector>,
    /// The namespaces that see the hosts: names, `.` or `*`. Empty: all.
    pub export_to: Vec<String>,
    /// The names of which a server's certificate must have one.
    pub subject_alt_names: Vec<String>,
}

/// `workloadSelector` of a ServiceEntry or a Sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LabelSelector {
    /// The labels that a workload must have.
    pub labels: BTreeMap<String, String>,
}

/// A port of a ServiceEntry or a Sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct EntryPort {
    /// The number that clients connect to.
    pub number: u16,
    /// `HTTP`, `HTTPS`, `GRPC`, `HTTP2`, `MONGO`, `TCP` or `TLS`, in any case. Empty: it is detected.
    pub protocol: String,
    /// The name by which endpoints refer to it.
    pub name: String,
    /// The port of the endpoints; 0: the same number.
    pub target_port: u16,
}

/// Whether the endpoints of a ServiceEntry may belong to the mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Location {
    /// No endpoint is required to have a sidecar.
    #[default]
    MeshExternal,
    /// Endpoints with a service account must have a sidecar.
    MeshInternal,
}

/// How a proxy finds the addresses of endpoints. [`Reach`](isthmus_mesh::model::Reach) has the details.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Resolution {
    /// The client has chosen the address.
    #[default]
    None,
    /// The endpoints have IP addresses.
    Static,
    /// All addresses of a name.
    Dns,
    /// The first address of a name.
    DnsRoundRobin,
    /// The addresses of the name that the client asks for.
    DynamicDns,
}

impl EntryPort {
    /// Returns true if its protocol is one of these, in any case.
    #[must_use]
    pub fn is_any(&self, protocols: &[&str]) -> bool {
        protocols.iter().any(|protocol| self.protocol.eq_ignore_ascii_case(protocol))
    }
}

/// Returns the service that a host of a ServiceEntry in `namespace` stands for.
///
/// # Errors
/// Fails if the host is not a domain name.
pub fn service_of_host(host: &str, namespace: &str) -> Result<ServiceName, InvalidName> {
    match ServiceName::from_host(host) {
        Some((name, _)) => Ok(name),
        None if host.contains(['.', '*']) => ServiceName::of_host(host),
        None => ServiceName::new(namespace, &host.to_ascii_lowercase()),
    }
}

/// Returns the automatic address that Istio has given to a host, from the annotations of its ServiceEntry.
#[must_use]
pub fn allocated_address(annotations: &BTreeMap<String, String>, host: &str) -> Option<IpAddr> {
    let pairs = annotations.get(ALLOCATED_ANNOTATION)?.split(',').filter_map(|pair| pair.split_once('='));
    let of_host = pairs.filter(|(name, _)| name.trim_end_matches('.').eq_ignore_ascii_case(host));
    of_host.filter_map(|(_, address)| address.parse().ok()).find(|address| is_automatic(*address))
}

/// Parses an address or a CIDR block.
#[must_use]
pub fn parse_block(text: &str) -> Option<IpNet> {
    text.parse::<IpNet>().map(|block| block.trunc()).or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()
}

impl ServiceEntrySpec {
    /// Returns the host that stands for a service, in lower case and with its index. The object is in `namespace`.
    #[must_use]
    pub fn host_of(&self, service: &ServiceName, namespace: &str) -> Option<(usize, String)> {
        let hosts = self.hosts.iter().map(|host| host.trim_end_matches('.').to_ascii_lowercase());
        hosts.enumerate().find(|(_, host)| service_of_host(host, namespace).is_ok_and(|name| name == *service))
    }

    /// Returns true if every namespace sees the hosts.
    #[must_use]
    pub fn is_exported_to_all(&self) -> bool {
        self.export_to.is_empty() || self.export_to.iter().any(|name| name == "*")
    }

    /// Returns the path and the reason of each invalid field.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<(String, String)> {
        let mut errors = self.size_errors();
        if !errors.is_empty() {
            return errors;
        }
        let mut check = |list: &str, reasons: Vec<Option<String>>| {
            let reasons = reasons.into_iter().enumerate();
            errors.extend(reasons.filter_map(|(index, reason)| Some((format!("spec.{list}[{index}]"), reason?))));
        };
        check("hosts", self.hosts.iter().map(|host| self.host_error(host)).collect());
        check("addresses", self.addresses.iter().map(|address| self.address_error(address)).collect());
        check("ports", self.ports.iter().enumerate().map(|(index, port)| self.port_error(index, port)).collect());
        check("endpoints", self.endpoints.iter().map(|endpoint| self.endpoint_error(endpoint)).collect());
        check("exportTo", self.export_to.iter().map(|name| export_error(name)).collect());
        errors.extend(self.endpoints_error().map(|reason| ("spec.endpoints".into(), reason.into())));
        errors
    }

    fn size_errors(&self) -> Vec<(String, String)> {
        let sizes = [
            ("hosts", self.hosts.len(), 1, MAX_ITEMS),
            ("addresses", self.addresses.len(), 0, MAX_ITEMS),
            ("ports", self.ports.len(), 0, MAX_ITEMS),
            ("endpoints", self.endpoints.len(), 0, MAX_ENDPOINTS),
        ];
        let wrong = sizes.into_iter().filter(|(_, size, min, max)| size < min || size > max);
        let error = |(list, size, min, max)| (format!("spec.{list}"), format!("it has {size}; write {min} to {max}"));
        wrong.map(error).collect()
    }

    fn host_error(&self, host: &str) -> Option<String> {
        // Istio only warns of a wildcard within a label. Such a host gets a finding, and the other hosts take effect.
        let rest = host.strip_prefix('*').filter(|rest| rest.starts_with(|first: char| first != '.'));
        let checked = rest.map_or_else(|| host.to_owned(), |rest| format!("a{rest}"));
        if let Err(error) = service_of_host(&checked, "default") {
            return Some(format!("{error}; write a name such as api.example.com or *.example.com"));
        }
        let has_endpoints = !self.endpoints.is_empty() || self.workload_selector.is_some();
        match (self.resolution, host.starts_with('*')) {
            (Resolution::Dns | Resolution::DnsRoundRobin, true) if !has_endpoints => {
                Some(format!("DNS cannot resolve {host}; use the resolution NONE or DYNAMIC_DNS, or list endpoints"))
            }
            (Resolution::DynamicDns, false) => Some(format!("DYNAMIC_DNS is for wildcard hosts; use DNS for {host}")),
            _ => None,
        }
    }

    fn address_error(&self, address: &str) -> Option<String> {
        let Some(block) = parse_block(address) else {
            return Some(format!("{address:?} is not an address; write one such as 192.0.2.1 or 192.0.2.0/24"));
        };
        let allows_blocks = matches!(self.resolution, Resolution::None | Resolution::Static);
        (block.prefix_len() < block.max_prefix_len() && !allows_blocks)
            .then(|| "a CIDR block needs the resolution NONE or STATIC".into())
    }

    fn port_error(&self, index: usize, port: &EntryPort) -> Option<String> {
        let mut earlier = self.ports.iter().take(index);
        if port.number == 0 || port.name.is_empty() {
            Some("a port needs a name, and a number from 1 to 65535".into())
        } else if earlier.any(|other| other.number == port.number || other.name == port.name) {
            Some("an earlier port has the same number or name; give each port its own".into())
        } else if !port.is_any(&OPAQUE_PROTOCOLS) && !port.is_any(&NAMING_PROTOCOLS) {
            Some(format!("{:?} is not a protocol; write HTTP, HTTPS, HTTP2, GRPC, TLS, TCP or MONGO", port.protocol))
        } else if self.resolution == Resolution::DynamicDns && port.is_any(&OPAQUE_PROTOCOLS) {
            Some("DYNAMIC_DNS needs the name in Host or SNI; write the protocol HTTP or TLS".into())
        } else {
            None
        }
    }

    fn endpoint_error(&self, endpoint: &WorkloadEntrySpec) -> Option<String> {
        if let Some((_, reason)) = endpoint.validation_errors().into_iter().next() {
            return Some(reason);
        }
        if self.resolution == Resolution::Static && endpoint.host().is_some() {
            return Some(format!("{} is not an IP address; use the resolution DNS for names", endpoint.address));
        }
        let unknown = endpoint.ports.keys().find(|name| self.ports.iter().all(|port| port.name != **name))?;
        Some(format!("spec.ports has no port with the name {unknown:?}; use one of their names"))
    }

    fn endpoints_error(&self) -> Option<&'static str> {
        match (self.resolution, self.endpoints.len()) {
            (_, 0) => None,
            _ if self.workload_selector.is_some() => Some("there is a workloadSelector too; keep one of the two"),
            (Resolution::None | Resolution::DynamicDns, _) => {
                Some("with this resolution the client chooses the server; use STATIC or DNS for endpoints")
            }
            (Resolution::DnsRoundRobin, 2..) => Some("DNS_ROUND_ROBIN takes one endpoint; use DNS for several"),
            _ => None,
        }
    }
}

fn export_error(name: &str) -> Option<String> {
    let error = ServiceName::new(name, "a").err().filter(|_| ![".", "*", "~"].contains(&name))?;
    Some(format!("{error}; write a namespace, \".\" or \"*\""))
}
