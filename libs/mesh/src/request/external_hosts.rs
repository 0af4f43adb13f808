//! Finds the ServiceEntry that a connection or a request is for: by its address, by `Host` or SNI, or by its port alone.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use ipnet::IpNet;

use crate::{
    clusterset_ip,
    family::Families,
    hash::fnv1a,
    model::{HostDefinition, Service},
    name::ServiceName,
    statement::Protocol,
};

/// The range of automatic addresses, as network and prefix length. It is Istio's, and reserved (RFC 1112).
pub const AUTOMATIC_CIDR: (Ipv4Addr, u8) = (Ipv4Addr::new(240, 240, 0, 0), 16);

/// How clients call one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalHost {
    /// Its service.
    pub service: ServiceName,
    /// Its name. It may begin with `*.`.
    pub host: String,
    /// Its ports.
    pub ports: BTreeMap<u16, Protocol>,
    /// The further names that its `tls` routes match.
    server_names: Vec<String>,
    addresses: Vec<IpNet>,
    automatic_address: bool,
}

/// What a client names its server in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    /// `Host` or `:authority`.
    Http,
    /// SNI.
    Tls,
    /// A request to the explicit proxy, whatever the protocol of the port.
    Connect,
}

impl ExternalHost {
    /// Describes a host with the routes of its service.
    #[must_use]
    pub fn new(service: &Service, definition: &HostDefinition) -> Self {
        let matches = service.stream_routes.iter().flat_map(|route| &route.matches);
        Self {
            service: service.name.clone(),
            host: definition.host.clone(),
            ports: definition.ports.iter().map(|port| (port.port, port.protocol)).collect(),
            server_names: matches.flat_map(|condition| condition.sni_hosts.iter().cloned()).collect(),
            addresses: definition.addresses.clone(),
            automatic_address: definition.automatic_address,
        }
    }

    fn accepts(&self, port: u16, naming: Naming) -> bool {
        match (self.ports.get(&port), naming) {
            (None, _) => false,
            (Some(Protocol::Detect), _) | (_, Naming::Connect) => true,
            (Some(protocol), Naming::Tls) => *protocol == Protocol::Tls,
            (Some(protocol), Naming::Http) => !matches!(protocol, Protocol::Tcp | Protocol::Tls),
        }
    }
}

/// The hosts that one workload knows.
#[derive(Debug, Default)]
pub struct ExternalHosts {
    /// A wildcard is here without its `*`.
    by_name: HashMap<String, Arc<ExternalHost>>,
    by_server_name: HashMap<String, Arc<ExternalHost>>,
    by_block: HashMap<IpNet, Vec<Arc<ExternalHost>>>,
    prefix_lengths: BTreeSet<u8>,
    /// TCP hosts without any address. They get all connections to their port.
    by_port: HashMap<u16, Arc<ExternalHost>>,
    named_ports: HashSet<u16>,
    automatic: HashMap<ServiceName, Ipv4Addr>,
}

impl ExternalHosts {
    /// Indexes the hosts. Of two that match equally, the first one wins. They keep their automatic addresses of `previous`.
    #[must_use]
    pub fn new(hosts: &[Arc<ExternalHost>], previous: &Self) -> Self {
        let mut index = Self::default();
        let mut taken: HashSet<_> = previous.automatic.values().copied().collect();
        let written = hosts.iter().flat_map(|host| &host.addresses);
        taken.extend(written.filter_map(ipv4_address));
        for host in hosts {
            if host.automatic_address {
                let free = || candidate_addresses(&host.host).find(|address| taken.insert(*address));
                let address = previous.automatic.get(&host.service).copied().or_else(free);
                index.automatic.extend(address.map(|address| (host.service.clone(), address)));
            }
            index.insert(host);
        }
        index
    }

    fn insert(&mut self, host: &Arc<ExternalHost>) {
        let (key, shared) = (|name: &str| name.trim_start_matches('*').to_owned(), || Arc::clone(host));
        self.by_name.entry(key(&host.host)).or_insert_with(shared);
        for name in &host.server_names {
            self.by_server_name.entry(key(name)).or_insert_with(shared);
        }
        let automatic = self.automatic.get(&host.service).map(|address| IpNet::from(IpAddr::V4(*address)));
        for block in host.addresses.iter().chain(&automatic) {
            self.by_block.entry(*block).or_default().push(shared());
            self.prefix_lengths.insert(block.prefix_len());
        }
        let has_address = automatic.is_some() || !host.addresses.is_empty();
        for (port, protocol) in &host.ports {
            // Where the protocol is not declared, another server at this port may speak first.
            if *protocol != Protocol::Tcp && (*protocol != Protocol::Detect || !has_address) {
                self.named_ports.insert(*port);
            }
            if matches!(protocol, Protocol::Tcp | Protocol::Detect) && !has_address {
                self.by_port.entry(*port).or_insert_with(shared);
            }
        }
    }

    /// Returns the host for a name at a port, or at any: the exact one, else the longest wildcard. Case and a final dot do
    /// not matter.
    #[must_use]
    pub fn by_name(&self, name: &str, port: Option<u16>, naming: Naming) -> Option<&ExternalHost> {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let domains = name.match_indices('.').filter_map(|(dot, _)| name.get(dot..));
        let hosts = std::iter::once(name.as_str()).chain(domains).flat_map(|key| {
            let routed = self.by_server_name.get(key).filter(|_| naming != Naming::Http);
            self.by_name.get(key).into_iter().chain(routed)
        });
        hosts.map(Arc::as_ref).find(|host| port.is_none_or(|port| host.accepts(port, naming)))
    }

    /// Returns the hosts of the smallest block that has this address and a host with this port.
    pub fn at(&self, to: SocketAddr) -> impl Iterator<Item = &ExternalHost> {
        let has_port = move |host: &&Arc<ExternalHost>| host.ports.contains_key(&to.port());
        let address = clusterset_ip::to_ipv4(to.ip());
        let blocks = self.prefix_lengths.iter().rev().filter_map(|length| IpNet::new(address, *length).ok());
        let mut lists = blocks.filter_map(|block| self.by_block.get(&block.trunc()));
        let hosts = lists.find(|hosts| hosts.iter().any(|host| has_port(&host)));
        hosts.into_iter().flatten().filter(has_port).map(Arc::as_ref)
    }

    /// Returns true if what the client sends can decide the host of a connection to this address.
    #[must_use]
    pub fn needs_name(&self, to: SocketAddr) -> bool {
        match self.at(to).next() {
            Some(host) => host.ports.get(&to.port()) != Some(&Protocol::Tcp),
            None => self.named_ports.contains(&to.port()),
        }
    }

    /// Returns the host for a connection to an address. The name decides among the hosts that have the address or, if none
    /// has it, among all.
    #[must_use]
    pub fn find(&self, to: SocketAddr, name: Option<(&str, Naming)>) -> Option<&ExternalHost> {
        let named = name.and_then(|(name, naming)| self.by_name(name, Some(to.port()), naming));
        let addressed = self.at(to).min_by_key(|host| named.is_none_or(|named| named.service != host.service));
        addressed.or(named).or_else(|| self.by_port.get(&to.port()).map(Arc::as_ref))
    }

    /// Returns the host that has this automatic address.
    #[must_use]
    pub fn with_automatic_address(&self, address: IpAddr) -> Option<&ExternalHost> {
        let address = clusterset_ip::to_ipv4(address);
        self.by_block.get(&address.into())?.iter().map(Arc::as_ref).find(|host| host.automatic_address)
    }

    /// Returns all hosts, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &ExternalHost> {
        self.by_name.values().map(Arc::as_ref)
    }

    /// Returns the addresses with which DNS answers for a host: its automatic one, or those of its own that are no blocks.
    #[must_use]
    pub fn dns_addresses(&self, host: &ExternalHost) -> Vec<IpAddr> {
        let written = host.addresses.iter().filter(|block| block.prefix_len() == block.max_prefix_len());
        written.map(IpNet::addr).chain(self.automatic.get(&host.service).copied().map(IpAddr::V4)).collect()
    }

    /// Returns [`Self::dns_addresses`] for a workload with these families.
    #[must_use]
    pub fn dns_addresses_in(&self, host: &ExternalHost, families: Families) -> Vec<IpAddr> {
        let forms = |address| match address {
            IpAddr::V4(ipv4) if is_automatic(address) => {
                clusterset_ip::in_families(ipv4, families.of_virtual_address(false))
            }
            _ => vec![address],
        };
        families.select(self.dns_addresses(host).into_iter().flat_map(forms).collect())
    }
}

fn ipv4_address(block: &IpNet) -> Option<Ipv4Addr> {
    if let IpNet::V4(block) = block { Some(block.addr()) } else { None }
}

/// Returns true for an address in [`AUTOMATIC_CIDR`], and for its IPv6 form.
#[must_use]
pub fn is_automatic(address: IpAddr) -> bool {
    let address = clusterset_ip::to_ipv4(address);
    IpNet::new(AUTOMATIC_CIDR.0.into(), AUTOMATIC_CIDR.1).is_ok_and(|range| range.contains(&address))
}

/// Returns hashes of a host as addresses, so that it has the same one after a restart unless two hosts collide.
fn candidate_addresses(host: &str) -> impl Iterator<Item = Ipv4Addr> {
    let [first, second, ..] = AUTOMATIC_CIDR.0.octets();
    (0..=u8::MAX).map(move |attempt| {
        let [.., a, b, c, d] = fnv1a([attempt].into_iter().chain(host.bytes())).to_be_bytes();
        Ipv4Addr::new(first, second, a ^ c, b ^ d)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str, protocol: Protocol, block: &str) -> Arc<ExternalHost> {
        Arc::new(ExternalHost {
            service: ServiceName::of_host(name).unwrap(),
            host: name.into(),
            ports: [(80, protocol)].into(),
            server_names: vec![],
            addresses: block.parse().into_iter().collect(),
            automatic_address: block == "automatic",
        })
    }

    #[test]
    fn the_address_decides_before_the_name_and_the_name_before_the_port() {
        let hosts = [
            host("*.test", Protocol::Http, ""),
            host("*.a.test", Protocol::Http, ""),
            host("www.a.test", Protocol::Http, ""),
            host("tls.a.test", Protocol::Tls, ""),
            host("wide.db", Protocol::Tcp, "10.0.0.0/8"),
            host("one.vip", Protocol::Http, "10.1.1.1/32"),
            host("two.vip", Protocol::Http, "10.1.1.1/32"),
            host("any.db", Protocol::Tcp, ""),
        ];
        let index = ExternalHosts::new(&hosts, &ExternalHosts::default());
        for (to, name, naming, expected) in [
            ("192.0.2.1:80", "WWW.a.test.", Naming::Http, Some("www.a.test")),
            ("192.0.2.1:80", "x.y.a.test", Naming::Http, Some("*.a.test")),
            ("192.0.2.1:80", "a.test", Naming::Http, Some("*.test")),
            ("192.0.2.1:80", "tls.a.test", Naming::Tls, Some("tls.a.test")),
            ("192.0.2.1:80", "tls.a.test", Naming::Http, Some("*.a.test")),
            ("192.0.2.1:80", "attest", Naming::Http, Some("any.db")),
            ("192.0.2.1:81", "www.a.test", Naming::Http, None),
            ("10.2.0.1:80", "www.a.test", Naming::Http, Some("wide.db")),
            ("10.1.1.1:80", "two.vip", Naming::Http, Some("two.vip")),
            ("10.1.1.1:80", "www.a.test", Naming::Http, Some("one.vip")),
        ] {
            let found = index.find(to.parse().unwrap(), Some((name, naming)));
            assert_eq!(found.map(|host| host.host.as_str()), expected, "{to} {name}");
        }
        let needs_name =
            ["10.2.0.1:80", "192.0.2.1:81", "192.0.2.1:80"].map(|to| index.needs_name(to.parse().unwrap()));
        assert_eq!(needs_name, [false, false, true]);
    }

    #[test]
    fn automatic_addresses_are_unique_and_stay_when_other_hosts_come() {
        let hosts: Vec<_> = (0..3000).map(|n| host(&format!("h{n}.test"), Protocol::Tcp, "automatic")).collect();
        let before = ExternalHosts::new(&hosts[1500..], &ExternalHosts::default());
        let after = ExternalHosts::new(&hosts, &before);
        assert!(before.iter().all(|host| before.dns_addresses(host) == after.dns_addresses(host)));
        for host in &hosts {
            let address = after.dns_addresses(host)[0];
            assert!(is_automatic(address));
            assert_eq!(after.find(SocketAddr::new(address, 80), None), Some(&**host));
        }
    }

    #[test]
    fn with_ipv6_alone_the_automatic_address_is_of_ipv6_and_leads_to_its_host() {
        let hosts = [host("db.test", Protocol::Tcp, "automatic")];
        let index = ExternalHosts::new(&hosts, &ExternalHosts::default());
        let families = Families::of("fd00::1".parse().unwrap(), None);
        let [address] = index.dns_addresses_in(&hosts[0], families)[..] else { panic!("one address") };
        assert!(address.is_ipv6() && is_automatic(address));
        assert_eq!(index.find(SocketAddr::new(address, 80), None), Some(&*hosts[0]));
        assert_eq!(index.with_automatic_address(address), Some(&*hosts[0]));
    }
}
