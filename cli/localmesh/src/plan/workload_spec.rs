//! Workloads that users add to a mesh: what they ask for, and what they get.

use std::{collections::BTreeMap, fmt, net::IpAddr, num::NonZeroU16, str::FromStr};

use anyhow::{Context, Result, ensure};
use isthmus_mesh::name::{ClusterName, SYSTEM_NAMESPACE, ServiceName};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The namespace of a workload that names none.
pub const DEFAULT_NAMESPACE: &str = "default";
/// The label by which a Service selects its workloads.
pub const APP_LABEL: &str = "app";
/// A name leaves room in a DNS label for the number of a copy.
pub const MAX_NAME_LENGTH: usize = 59;
const MAX_PORTS: usize = 32;
const MAX_LABELS: usize = 64;
const PROTOCOLS: [&str; 5] = ["http", "http2", "grpc", "tcp", "tls"];

/// A workload as a user describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadSpec {
    /// Its cluster.
    pub cluster: ClusterName,
    /// The name of its Service, and its label `app`. Copies share it.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its service account. `None`: its name.
    pub service_account: Option<String>,
    /// Its zone. `None`: the first zone of the cluster.
    pub zone: Option<String>,
    /// Its labels beside `app`.
    pub labels: BTreeMap<String, String>,
    /// The ports of its Service. The workload is ready while the first is open. A client has none.
    pub ports: Vec<PortSpec>,
    /// Whether other clusters can call its Service.
    pub export: bool,
    /// Top-level keys that replace those in the configuration of its sidecar.
    pub sidecar: Map<String, Value>,
}

impl WorkloadSpec {
    /// The setting of the sidecar behind [`Self::calls_as_remote`].
    pub const CALLS_AS_REMOTE: &str = "call_from_pod_address";

    /// Describes a client in the default namespace.
    #[must_use]
    pub fn new(cluster: ClusterName, name: &str) -> Self {
        Self {
            cluster,
            name: name.into(),
            namespace: DEFAULT_NAMESPACE.into(),
            service_account: None,
            zone: None,
            labels: BTreeMap::new(),
            ports: vec![],
            export: false,
            sidecar: Map::new(),
        }
    }

    /// Checks everything that does not depend on a mesh.
    ///
    /// # Errors
    /// Fails with the first fault.
    pub fn check(&self) -> Result<()> {
        let name = &self.name;
        ServiceName::new(&self.namespace, name)?;
        ensure!(name.len() <= MAX_NAME_LENGTH, "the name {name} has more than {MAX_NAME_LENGTH} characters");
        ensure!(
            self.namespace != SYSTEM_NAMESPACE,
            "the identities of {SYSTEM_NAMESPACE} belong to the mesh itself; choose another namespace"
        );
        if let Some(account) = &self.service_account {
            let checked = ServiceName::new(&self.namespace, account);
            checked.map_err(|error| isthmus_mesh::name::InvalidName { what: "a service account", ..error })?;
        }
        ensure!(!self.export || !self.ports.is_empty(), "{name} has no port, so it has no Service to export");
        ensure!(self.ports.len() <= MAX_PORTS, "{name} has more than {MAX_PORTS} ports");
        for PortSpec { port, .. } in &self.ports {
            let count = self.ports.iter().filter(|other| other.port == *port).count();
            ensure!(count == 1, "{name} has the port {port} more than once");
        }
        ensure!(self.labels.len() <= MAX_LABELS, "{name} has more than {MAX_LABELS} labels");
        ensure!(!self.labels.contains_key(APP_LABEL), "the label {APP_LABEL} is always the name; set the name instead");
        self.labels.iter().try_for_each(|(key, value)| check_label(key, value))
    }

    /// Checks that this workload and its copies among `others` ask for the same Service.
    pub(crate) fn check_beside<'a>(&self, mut others: impl Iterator<Item = &'a Self>) -> Result<()> {
        let Some(copy) = others.find(|other| other.serves_name_of(self)) else { return Ok(()) };
        ensure!(
            self.ports.is_empty() || copy.ports == self.ports && copy.export == self.export,
            "{} already runs in {} with port {} and is {}exported; copies share one Service, so give this copy the \
             same settings or another name",
            self.name,
            self.cluster,
            copy.ports.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            if copy.export { "" } else { "not " }
        );
        Ok(())
    }

    /// Returns true if this workload has a Service with the cluster, the namespace and the name of `other`.
    pub(crate) fn serves_name_of(&self, other: &Self) -> bool {
        !self.ports.is_empty() && self.is_copy_of(other)
    }

    /// Returns true if both are copies of one workload in one cluster.
    #[must_use]
    pub fn is_copy_of(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.namespace == other.namespace && self.name == other.name
    }

    /// Returns true if the sidecar calls its server from the address of the machine, and not from loopback.
    #[must_use]
    pub fn calls_as_remote(&self) -> bool {
        self.sidecar.get(Self::CALLS_AS_REMOTE) == Some(&Value::Bool(true))
    }
}

fn check_label(key: &str, value: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    ensure!(key.len() <= 253, "the key of a label has {} bytes, and the limit is 253", key.len());
    ensure!(value.len() <= 63, "the value of the label {key:?} has {} bytes, and the limit is 63", value.len());
    let is_key = !key.is_empty() && key.chars().all(|c| is_plain(c) || c == '/');
    ensure!(is_key, "{key:?} is not the key of a label: it has 1 to 253 letters, digits, '-', '_', '.' and '/'");
    let is_value = value.chars().all(is_plain);
    ensure!(is_value, "{value:?} is not the value of a label: it has up to 63 letters, digits, '-', '_' and '.'");
    Ok(())
}

/// A port of a Service, written `PORT[:TARGET][/PROTOCOL]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PortSpec {
    /// The port that clients call.
    pub port: u16,
    /// The port on which the application listens.
    pub target: u16,
    /// Its `appProtocol`. `None`: the proxies detect the protocol.
    pub protocol: Option<String>,
}

impl FromStr for PortSpec {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (numbers, protocol) = text.split_once('/').map_or((text, None), |(numbers, name)| (numbers, Some(name)));
        let (port, target) = numbers.split_once(':').unwrap_or((numbers, numbers));
        let number = |number: &str| {
            let number = number.parse().ok().map(NonZeroU16::get);
            number.with_context(|| format!("{text:?} is not PORT[:TARGET][/PROTOCOL] with ports from 1 to 65535"))
        };
        if let Some(protocol) = protocol {
            ensure!(PROTOCOLS.contains(&protocol), "the protocol {protocol:?} is none of {}", PROTOCOLS.join(", "));
        }
        Ok(Self { port: number(port)?, target: number(target)?, protocol: protocol.map(Into::into) })
    }
}

impl TryFrom<String> for PortSpec {
    type Error = anyhow::Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl fmt::Display for PortSpec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.port)?;
        if self.target != self.port {
            write!(formatter, ":{}", self.target)?;
        }
        self.protocol.iter().try_for_each(|protocol| write!(formatter, "/{protocol}"))
    }
}

impl From<PortSpec> for String {
    fn from(port: PortSpec) -> Self {
        port.to_string()
    }
}

/// A port of 127.0.0.1 that leads to a service, written `LOCAL:SERVICE:PORT` as for `ssh -L`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PortForward {
    /// The port to which the program connects.
    pub local_port: u16,
    /// The whole name of the service, or one label that the sidecar completes as in a pod.
    pub host: String,
    /// The port of the service.
    pub port: u16,
}

impl FromStr for PortForward {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let parse = || {
            let (local_port, rest) = text.split_once(':')?;
            let (service, port) = rest.split_once(':')?;
            let number = |port: &str| port.parse().ok().map(NonZeroU16::get);
            Some(Self { local_port: number(local_port)?, host: host_name(service)?, port: number(port)? })
        };
        parse().with_context(|| format!("{text:?} is not of the form 8080:reviews.bookinfo:9080"))
    }
}

/// Keeps a whole DNS name or one label, and takes `NAME.NAMESPACE` and `NAMESPACE/NAME` for the service of all clusters.
fn host_name(service: &str) -> Option<String> {
    if ServiceName::from_host(service).is_some() {
        return Some(service.trim_end_matches('.').to_ascii_lowercase());
    }
    if ServiceName::new(DEFAULT_NAMESPACE, service).is_ok() {
        return Some(service.to_owned());
    }
    let name = match service.split_once('.') {
        Some((name, namespace)) => ServiceName::new(namespace, name).ok()?,
        None => service.parse().ok()?,
    };
    Some(format!("{}.{}.svc.clusterset.local", name.name(), name.namespace()))
}

impl fmt::Display for PortForward {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}:{}", self.local_port, self.host, self.port)
    }
}

/// What runs behind the sidecar of an added workload. That decides how long the workload stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkloadKind {
    /// A program of `isthmus run` or `isthmus up -f`. The workload ends with its lease, or with the mesh.
    Program,
    /// An application that runs by itself. The workload returns with each start of the mesh, until it is removed.
    Stored,
}

/// A workload that was added to a mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedWorkload {
    /// What was asked for.
    pub spec: WorkloadSpec,
    /// How long it stays.
    pub kind: WorkloadKind,
    /// Its unique name in the cluster: `shop`, and `shop-2` for a second copy.
    pub name: String,
    /// Its position in the address plan.
    pub index: u8,
    /// The address of its sidecar.
    pub address: IpAddr,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_as_they_are_written() {
        for text in ["80", "80:8000", "5432/tcp", "80:8000/grpc"] {
            assert_eq!(text.parse::<PortSpec>().unwrap().to_string(), text);
        }
        for text in ["", "0", "65536", "80:", "80/udp", "http"] {
            assert!(text.parse::<PortSpec>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_forward_names_its_service_in_any_notation() {
        let read = |text: &str| text.parse::<PortForward>().ok().map(|forward| forward.to_string());
        for text in ["1:db.shop:2", "1:shop/db:2", "1:DB.shop.svc.clusterset.local.:2"] {
            assert_eq!(read(text).unwrap(), "1:db.shop.svc.clusterset.local:2");
        }
        assert_eq!(read("1:db.shop.svc.cluster.local:2").unwrap(), "1:db.shop.svc.cluster.local:2");
        assert_eq!(read("8004:api:8000").unwrap(), "8004:api:8000");
        for text in ["db.shop:2", "0:db.shop:2", "1::2", "1:www.example.com:2"] {
            assert_eq!(read(text), None);
        }
    }

    #[test]
    fn names_that_would_be_paths_variables_or_system_identities_are_refused() {
        let error = |change: fn(&mut WorkloadSpec)| {
            let mut spec = WorkloadSpec::new("east".parse().unwrap(), "shop");
            change(&mut spec);
            spec.check().unwrap_err().to_string()
        };
        assert!(error(|spec| spec.name = "../x".into()).contains("only a-z"));
        assert!(error(|spec| spec.service_account = Some("a/b".into())).contains("service account"));
        assert!(error(|spec| spec.namespace = SYSTEM_NAMESPACE.into()).contains("the mesh itself"));
        assert!(error(|spec| spec.labels = [("a".into(), "${HOME}".into())].into()).contains("value of a label"));
        assert!(error(|spec| spec.export = true).contains("no port"));
    }
}
