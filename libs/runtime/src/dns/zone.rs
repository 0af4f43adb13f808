//! Answers DNS queries for services from a table (RFC 1034, RFC 2782, KEP-1645).
//!
//! | name below `NAMESPACE.svc.clusterset.local` | records |
//! | --- | --- |
//! | `SERVICE` | A, AAAA and SRV of the service or, if it is headless, of all its pods |
//! | `HOSTNAME.CLUSTER.SERVICE` | A, AAAA and SRV of one pod of a headless service |
//! | `_PORT._PROTOCOL.` before either | SRV of that port |
//! | `virtual.HOSTNAME.CLUSTER.SERVICE` | A and AAAA that all workloads share for that pod, including the pod itself |
//!
//! The addresses that the zone gives out have PTR records.
//!
//! Before the table exists, the answer is SERVFAIL and not NXDOMAIN, because resolvers would cache that the name does not
//! exist.

mod hosts;
mod records;

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use hickory_proto::{
    op::ResponseCode,
    rr::{Name, Record, RecordType},
};
use isthmus_mesh::{
    clusterset_ip,
    mcs::PodName,
    name::{HostScope, ServiceName, cluster_domain},
};

pub use self::hosts::{Fetch, Host, PodHost, PodLookup, Port, Services, Target};
use self::records::{POD_TTL, SERVICE_TTL};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::dns::DOMAINS;

/// The domain of the services of the clusterset.
pub(crate) const CLUSTERSET_DOMAIN: &str = "svc.clusterset.local";
/// The zone that the DNS of a cluster forwards to control.
pub(super) const CLUSTERSET_ZONE: &str = "clusterset.local";
/// Found in a name that has a search domain after the name of a service.
const CLUSTERSET_INFIX: &str = ".svc.clusterset.local.";
/// The name whose TXT record has the version of the zone's schema.
const SCHEMA_VERSION_NAME: &str = "dns-version.clusterset.local";
/// The most ExternalName Services that are followed from one to the next.
const MAX_ALIASES: usize = 4;

/// Returns the domains that the mesh answers.
#[must_use]
pub fn domains() -> Vec<&'static str> {
    let of_cluster = cluster_domain::suffixes().map(|suffix| suffix.trim_start_matches('.'));
    of_cluster.chain([CLUSTERSET_DOMAIN]).collect()
}

/// All hosts by name, in lower case and without the final dot.
pub struct HostTable {
    services: Box<dyn Services>,
    external: ExternalAddresses,
}

/// The addresses of the hosts of ServiceEntries, by name. The tables of many pods can share them.
pub type ExternalAddresses = Arc<BTreeMap<String, Vec<IpAddr>>>;

/// The result of a query.
#[derive(Debug, PartialEq)]
pub enum Answer {
    /// The name does not belong to the mesh.
    OutOfZone,
    /// The response.
    Response {
        /// The response code.
        code: ResponseCode,
        /// The answer section.
        records: Vec<Record>,
        /// The authority section, if there is no answer.
        authority: Vec<Record>,
    },
}

/// What the table has under a name.
enum Node {
    /// The name exists. It may have no record of the queried type.
    Records(Vec<Record>),
    Missing,
    Unknown,
}

/// A name without the labels `_PORT._PROTOCOL` that it may begin with.
struct QueriedName<'a> {
    host: &'a str,
    port: Option<(&'a str, &'a str)>,
}

impl<'a> QueriedName<'a> {
    fn new(text: &'a str) -> Self {
        let with_port = || {
            let (port, rest) = text.strip_prefix('_')?.split_once("._")?;
            let (protocol, host) = rest.split_once('.')?;
            Some(Self { host, port: Some((port, protocol)) })
        };
        with_port().unwrap_or(Self { host: text, port: None })
    }

    fn selects(&self, port: &Port) -> bool {
        self.port
            .is_none_or(|(name, protocol)| port.name == name && port.protocol.as_str().eq_ignore_ascii_case(protocol))
    }
}

impl HostTable {
    /// Creates the table of these services.
    #[must_use]
    pub fn new(services: impl Services) -> Self {
        Self { services: Box::new(services), external: Arc::default() }
    }

    /// Adds the hosts of ServiceEntries, which may begin with `*.`. Only their A and AAAA queries are answered, and only
    /// if they have an address.
    #[must_use]
    pub fn with_shared_external(self, external: ExternalAddresses) -> Self {
        Self { external, ..self }
    }

    /// Begins to fetch what the answer for a name needs. `None`: the table has it.
    pub(super) fn fetch(&self, name: &Name) -> Option<Fetch> {
        match reversed_address(name) {
            Some(address) => self.services.fetch_at(address),
            None => self.services.fetch(&self.import_of(name)?),
        }
    }

    /// Returns the nameserver to which a query for this name is passed on. `None`: the table answers.
    pub(super) fn nameserver(&self, name: &Name) -> Option<SocketAddr> {
        self.services.nameserver(&self.import_of(name)?)
    }

    /// Returns the service of the clusterset to which a name belongs.
    fn import_of(&self, name: &Name) -> Option<ServiceName> {
        let text = to_text(name);
        let text = self.alias_target(&text).unwrap_or(text);
        let host = QueriedName::new(&text).host;
        let of_pod = || PodName::from_host(host).or_else(|| virtual_pod_name(host)).map(|(_, service)| service);
        ServiceName::from_clusterset_host(host).or_else(of_pod)
    }

    /// Returns the name in the clusterset to which ExternalName Services lead from this name. The cluster's DNS can follow
    /// such an alias only if it has the zone, and would then give the addresses for pods without a sidecar.
    fn alias_target(&self, text: &str) -> Option<String> {
        let external_name = |host: &String| {
            let (service, HostScope::Cluster) = ServiceName::from_host(host)? else { return None };
            Some(self.services.external_name(&service)?.trim_end_matches('.').to_ascii_lowercase())
        };
        let targets = std::iter::successors(external_name(&text.to_owned()), external_name);
        targets.take(MAX_ALIASES).find(|target| is_in(target, CLUSTERSET_DOMAIN))
    }

    fn external_records(&self, name: &Name, text: &str, record_type: RecordType) -> Option<Vec<Record>> {
        // No wildcard takes the names of services.
        let is_of_mesh = domains().iter().any(|domain| text.ends_with(domain));
        let dots = text.match_indices('.').filter(|_| !is_of_mesh);
        let mut wildcards = dots.filter_map(|(dot, _)| self.external.get(&format!("*{}", text.get(dot..)?)));
        let addresses = self.external.get(text).or_else(|| wildcards.next())?;
        (record_type.is_ip_addr() && !addresses.is_empty())
            .then(|| records::addresses(name, addresses, record_type, SERVICE_TTL))
    }

    fn host(&self, name: &str) -> Option<(ServiceName, Host)> {
        let (service, scope) = ServiceName::from_host(name)?;
        let host = self.services.host(&service, scope)?;
        Some((service, host))
    }

    fn pod(&self, host: &str) -> Option<(ServiceName, PodLookup)> {
        if let Some((pod, service)) = virtual_pod_name(host) {
            let lookup = self.services.virtual_pod(&service, &pod);
            return Some((service, lookup));
        }
        let (pod, service) = PodName::from_host(host)?;
        let lookup = self.services.pod(&service, &pod);
        Some((service, lookup))
    }

    fn node(&self, name: &Name, text: &str, record_type: RecordType) -> Node {
        let queried = QueriedName::new(text);
        let found = match self.pod(queried.host) {
            Some((service, lookup)) => match lookup {
                PodLookup::Found(pod, ports) => Some((service, Host { target: Target::Pods(vec![pod]), ports })),
                PodLookup::Missing => None,
                PodLookup::Unknown => return Node::Unknown,
            },
            None => self.host(queried.host),
        };
        let Some((service, Host { target, mut ports })) = found else {
            return if self.has_subdomains(text) { Node::Records(vec![]) } else { Node::Missing };
        };
        ports.retain(|port| queried.selects(port));
        if queried.port.is_some() && ports.is_empty() {
            return Node::Missing;
        }
        Node::Records(match (target, record_type) {
            (Target::Addresses(_), RecordType::SRV) => records::srv(name, queried.host, ports.iter(), SERVICE_TTL),
            (Target::Pods(pods), RecordType::SRV) => {
                let of_pod = |pod: &PodHost| {
                    let own = ports.iter().filter(|port| port.is_of(&pod.name));
                    records::srv(name, &pod.name.host(&service), own, POD_TTL)
                };
                pods.iter().flat_map(of_pod).collect()
            }
            _ if queried.port.is_some() => vec![],
            (Target::Addresses(addresses), _) => records::addresses(name, &addresses, record_type, SERVICE_TTL),
            (Target::Pods(pods), _) => {
                records::addresses(name, pods.iter().flat_map(|pod| &pod.addresses), record_type, POD_TTL)
            }
        })
    }

    /// Returns true for a name that has no records, but names below it. NXDOMAIN would deny those too (RFC 8020).
    fn has_subdomains(&self, name: &str) -> bool {
        if name == CLUSTERSET_ZONE || domains().contains(&name) {
            return true;
        }
        if let Some((any, scope)) = ServiceName::from_host(&format!("any.{name}")) {
            return self.services.has_namespace(any.namespace(), scope);
        }
        let Some((label, parent)) = name.split_once('.') else { return false };
        let Some((_, host)) = self.host(parent) else { return false };
        match (label.strip_prefix('_'), host.target) {
            (Some(protocol), _) => host.ports.iter().any(|port| port.protocol.as_str().eq_ignore_ascii_case(protocol)),
            (None, Target::Pods(pods)) => pods.iter().any(|pod| pod.name.cluster.as_str() == label),
            (None, Target::Addresses(_)) => false,
        }
    }

    /// Answers a query for a name in `domain`.
    fn answer(&self, domain: &str, name: &Name, text: &str, record_type: RecordType) -> Answer {
        let node = match record_type {
            RecordType::SOA if text == domain => Node::Records(Vec::from_iter(records::soa(domain))),
            RecordType::TXT if text == SCHEMA_VERSION_NAME => {
                Node::Records(Vec::from_iter(records::schema_version(name)))
            }
            _ if text == SCHEMA_VERSION_NAME => Node::Records(vec![]),
            _ => self.node(name, text, record_type),
        };
        let soa = || Vec::from_iter(records::soa(domain));
        match node {
            Node::Records(records) if records.is_empty() => response(ResponseCode::NoError, vec![], soa()),
            Node::Records(records) => response(ResponseCode::NoError, records, vec![]),
            Node::Missing => response(ResponseCode::NXDomain, vec![], soa()),
            Node::Unknown => response(ResponseCode::ServFail, vec![], vec![]),
        }
    }

    /// Answers a reverse lookup. `None`: the address does not belong to the mesh.
    fn answer_reverse(&self, name: &Name, record_type: RecordType) -> Option<Answer> {
        let address = reversed_address(name)?;
        let Some(host) = self.services.host_at(address) else {
            return clusterset_ip::is_virtual(address).then(|| response(ResponseCode::NXDomain, vec![], vec![]));
        };
        let record = records::ptr(name, &host).filter(|_| record_type == RecordType::PTR);
        Some(response(ResponseCode::NoError, Vec::from_iter(record), vec![]))
    }

    /// Answers a query for an ExternalName Service that leads into the clusterset.
    fn answer_alias(&self, name: &Name, text: &str, record_type: RecordType) -> Option<Answer> {
        let target = self.alias_target(text)?;
        let target_name = records::absolute(&target)?;
        let mut answer = match record_type {
            RecordType::CNAME => response(ResponseCode::NoError, vec![], vec![]),
            _ => self.answer(CLUSTERSET_DOMAIN, &target_name, &target, record_type),
        };
        if let Answer::Response { records, .. } = &mut answer {
            records.insert(0, records::cname(name, target_name));
        }
        Some(answer)
    }
}

impl fmt::Debug for HostTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HostTable").field("external", &self.external).finish_non_exhaustive()
    }
}

/// Answers a query for a name in `domains`. `hosts` is `None` before the first sync.
#[must_use]
pub fn answer(hosts: Option<&HostTable>, domains: &[&'static str], name: &Name, record_type: RecordType) -> Answer {
    let text = to_text(name);
    // For a name with few dots, resolvers try their search domains first. Such names never exist. Answering them here
    // keeps clusterset names working even if the cluster's own DNS is down.
    if text.contains(CLUSTERSET_INFIX) {
        return response(ResponseCode::NXDomain, vec![], vec![]);
    }
    if let Some(records) = hosts.and_then(|table| table.external_records(name, &text, record_type)) {
        return response(ResponseCode::NoError, records, vec![]);
    }
    if let Some(answer) = hosts.and_then(|table| table.answer_reverse(name, record_type)) {
        return answer;
    }
    match (domains.iter().find(|domain| is_in(&text, domain)), hosts) {
        (Some(domain), Some(table)) => table.answer(domain, name, &text, record_type),
        (Some(_), None) => response(ResponseCode::ServFail, vec![], vec![]),
        (None, _) => hosts.and_then(|table| table.answer_alias(name, &text, record_type)).unwrap_or(Answer::OutOfZone),
    }
}

/// Returns the address that a name in `in-addr.arpa` or `ip6.arpa` stands for.
fn reversed_address(name: &Name) -> Option<IpAddr> {
    let network = name.parse_arpa_name().ok()?;
    (network.prefix_len() == network.max_prefix_len()).then(|| network.addr())
}

fn virtual_pod_name(host: &str) -> Option<(PodName, ServiceName)> {
    PodName::from_host(host.strip_prefix("virtual.")?)
}

fn to_text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

fn is_in(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|labels| labels.is_empty() || labels.ends_with('.'))
}

fn response(code: ResponseCode, records: Vec<Record>, authority: Vec<Record>) -> Answer {
    Answer::Response { code, records, authority }
}

#[cfg(test)]
mod tests;
