//! ClusterSet IPs: the addresses that services have for `*.svc.clusterset.local`. They are the same in every cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use crate::{changed_keys::changed_keys, family::IpFamily, hash::fnv1a, mcs::PodName, name::ServiceName};

/// The range of all ClusterSet IPs, as network and prefix length. It is reserved (RFC 1112), so nothing else uses it,
/// and packets to it never leave a workload, because its sidecar redirects them.
pub const CIDR: (Ipv4Addr, u8) = (Ipv4Addr::new(242, 0, 0, 0), 8);

/// The range of the addresses that a sidecar gives to the pods of headless imports. The pods' own addresses would be
/// ambiguous where the networks of clusters overlap.
pub const POD_CIDR: (Ipv4Addr, u8) = (Ipv4Addr::new(243, 0, 0, 0), 8);

/// The range of the IPv6 forms of virtual addresses ([`to_ipv6`]): unique local addresses (RFC 4193) whose id
/// spells "Isthm".
pub const IPV6_CIDR: (Ipv6Addr, u8) = (Ipv6Addr::new(0xfd49, 0x7374, 0x686d, 0, 0, 0, 0, 0), 96);

/// Returns the IPv6 form of a virtual address, which ends with the IPv4 address.
#[must_use]
pub fn to_ipv6(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(IPV6_CIDR.0.to_bits() | u128::from(address.to_bits()))
}

/// Returns the forms of a virtual address in these families.
#[must_use]
pub fn in_families(address: Ipv4Addr, families: &[IpFamily]) -> Vec<IpAddr> {
    let form = |family: &IpFamily| match family {
        IpFamily::V4 => IpAddr::V4(address),
        IpFamily::V6 => IpAddr::V6(to_ipv6(address)),
    };
    families.iter().map(form).collect()
}

/// Returns the IPv4 form of an address in [`IPV6_CIDR`], and any other address unchanged.
#[must_use]
pub fn to_ipv4(address: IpAddr) -> IpAddr {
    let IpAddr::V6(ipv6) = address else { return address };
    let [.., a, b, c, d] = ipv6.octets();
    let ipv4 = Ipv4Addr::new(a, b, c, d);
    if to_ipv6(ipv4) == ipv6 { ipv4.into() } else { address }
}

/// Returns true if only sidecars give the address a meaning: it is in [`CIDR`], [`POD_CIDR`] or [`IPV6_CIDR`].
#[must_use]
pub fn is_virtual(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => [CIDR, POD_CIDR].iter().any(|(network, _)| network.octets()[0] == address.octets()[0]),
        IpAddr::V6(_) => to_ipv4(address) != address,
    }
}

/// Returns true for an address in [`POD_CIDR`], and for its IPv6 form.
#[must_use]
pub fn is_of_pod(address: IpAddr) -> bool {
    matches!(to_ipv4(address), IpAddr::V4(address) if address.octets()[0] == POD_CIDR.0.octets()[0])
}

/// Returns the addresses in [`POD_CIDR`] that a pod may have, the preferred address first. They are hashes of its name,
/// so a pod keeps its address when it moves, and all sidecars agree on it unless two names collide.
pub fn pod_candidates(service: &ServiceName, pod: &PodName) -> impl Iterator<Item = Ipv4Addr> + use<> {
    let host = pod.host(service);
    (0..=u8::MAX).map(move |attempt| fold(POD_CIDR.0, fnv1a(host.bytes().chain([attempt]))))
}

/// Returns the ClusterSet IP of each service. DNS gives it to workloads whose traffic is captured.
///
/// The address is a hash of the name. So the control planes of all clusters agree on it without communication, also after
/// all state is lost. If two names have the same hash (with 1,000 services, in one of 34 meshes), the later one takes its
/// next hash.
#[must_use]
pub fn allocate<'a>(names: impl IntoIterator<Item = &'a ServiceName>) -> BTreeMap<ServiceName, Ipv4Addr> {
    let names: BTreeSet<_> = names.into_iter().collect();
    let mut assigned = BTreeSet::new();
    let mut free_address = |name: &ServiceName| {
        (0..=u8::MAX).map(|attempt| hash_address(name, attempt)).find(|address| assigned.insert(*address))
    };
    names.into_iter().filter_map(|name| free_address(name).map(|address| (name.clone(), address))).collect()
}

/// The result of [`allocate`] for names that come and go. Only a collision of hashes takes a pass over all names.
#[derive(Clone, Debug, Default)]
pub struct Allocation {
    addresses: BTreeMap<ServiceName, Ipv4Addr>,
    taken: BTreeSet<Ipv4Addr>,
    /// Addresses that another name would have if they were free.
    contested: BTreeSet<Ipv4Addr>,
}

impl Allocation {
    /// Returns the address of a service.
    #[must_use]
    pub fn get(&self, name: &ServiceName) -> Option<Ipv4Addr> {
        self.addresses.get(name).copied()
    }

    /// Adds the names with `true` and removes those with `false`. Returns the names that a collision has moved.
    pub fn update(&mut self, changes: impl IntoIterator<Item = (ServiceName, bool)>) -> Vec<ServiceName> {
        let mut has_collision = false;
        for (name, is_member) in changes {
            match (self.get(&name), is_member) {
                (None, true) => {
                    let address = hash_address(&name, 0);
                    has_collision |= !self.taken.insert(address);
                    self.addresses.insert(name, address);
                }
                (Some(address), false) => {
                    has_collision |= self.contested.contains(&address);
                    self.taken.remove(&address);
                    self.addresses.remove(&name);
                }
                _ => {}
            }
        }
        if has_collision { self.reallocate() } else { vec![] }
    }

    fn reallocate(&mut self) -> Vec<ServiceName> {
        let addresses = allocate(self.addresses.keys());
        let moved = changed_keys(&self.addresses, &addresses, Ipv4Addr::eq).into_iter().cloned().collect();
        let contested = addresses.iter().flat_map(|(name, address)| {
            (0..=u8::MAX).map(move |attempt| hash_address(name, attempt)).take_while(move |tried| tried != address)
        });
        *self = Self { contested: contested.collect(), taken: addresses.values().copied().collect(), addresses };
        moved
    }
}

/// Hashes `namespace/name` and the attempt with FNV-1a, folded to the free bits of [`CIDR`].
fn hash_address(name: &ServiceName, attempt: u8) -> Ipv4Addr {
    let text = name.namespace().bytes().chain(*b"/").chain(name.name().bytes()).chain([attempt]);
    fold(CIDR.0, fnv1a(text))
}

/// What the sidecar of a host and `isthmus run` share. It is no interface for other programs.
#[doc(hidden)]
pub mod internal {
    use super::{IpAddr, Ipv4Addr, ServiceName, fnv1a, fold};

    /// The network, with a prefix of eight bits, for the services that have no loopback address on a host. No packet is sent
    /// there, because the relay of `isthmus run` hands these connections to the sidecar.
    const HOST_NETWORK: Ipv4Addr = Ipv4Addr::new(244, 0, 0, 0);

    /// Returns the virtual addresses that a service may have on a host, the preferred address first.
    pub fn host_candidates(service: &ServiceName) -> impl Iterator<Item = Ipv4Addr> + use<> {
        let host = service.cluster_host();
        (0..=u8::MAX).map(move |attempt| fold(HOST_NETWORK, fnv1a(host.bytes().chain([attempt]))))
    }

    /// Returns true for an address that [`host_candidates`] can return.
    #[must_use]
    pub fn is_of_service_on_host(address: IpAddr) -> bool {
        matches!(address, IpAddr::V4(address) if address.octets()[0] == HOST_NETWORK.octets()[0])
    }
}

/// Folds a hash to the free bits of a network with a prefix of eight bits.
fn fold(network: Ipv4Addr, hash: u64) -> Ipv4Addr {
    let [_, _, a, b, c, d, e, f] = hash.to_be_bytes();
    let [first, ..] = network.octets();
    Ipv4Addr::new(first, a ^ d, b ^ e, c ^ f)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ipv6_form_ends_with_the_ipv4_address_and_leads_back_to_it() {
        let ipv4 = Ipv4Addr::new(242, 7, 0, 16);
        assert_eq!(to_ipv6(ipv4).to_string(), "fd49:7374:686d::f207:10");
        assert_eq!(to_ipv4(to_ipv6(ipv4).into()), IpAddr::V4(ipv4));
        let is_virtual = |text: &str| is_virtual(text.parse().unwrap());
        assert_eq!(["242.0.0.1", "243.9.9.9", "fd49:7374:686d::1"].map(is_virtual), [true; 3]);
        assert_eq!(["241.0.0.1", "10.0.0.1", "fd49:7374:686d:1::f207:10"].map(is_virtual), [false; 3]);
    }

    #[test]
    fn names_with_the_same_hash_get_the_same_addresses_in_any_order_of_arrival() {
        let mut seen = BTreeMap::new();
        let mut names = (0..40_000).map(|index| ServiceName::new("shop", &format!("s-{index}")).unwrap());
        let pair = names.find_map(|name| Some([seen.insert(hash_address(&name, 0), name.clone())?, name])).unwrap();
        let (mut allocation, mut members) = (Allocation::default(), BTreeSet::new());
        for index in [0, 1, 0, 0, 1, 1, 0, 1] {
            let (name, other) = (&pair[index], &pair[1 - index]);
            let (is_member, before) = (!members.remove(name) && members.insert(name), allocation.get(other));
            let moved = allocation.update([(name.clone(), is_member)]);
            assert_eq!(allocation.addresses, allocate(members.iter().copied()));
            assert_eq!(moved.contains(other), allocation.get(other) != before);
        }
    }

    #[test]
    fn an_address_is_unique_and_depends_on_the_name_alone() {
        let name = |index: usize| ServiceName::new("shop", &format!("s-{index}")).unwrap();
        let all: Vec<_> = (0..40_000).map(name).collect();
        let addresses = allocate(&all);
        assert_eq!(addresses.len(), all.len());
        assert_eq!(addresses.values().collect::<BTreeSet<_>>().len(), all.len(), "no two services share an address");
        assert!(addresses.values().all(|address| address.octets().starts_with(&[242])));
        assert_eq!(addresses, allocate(all.iter().rev()));
        let moved = all.iter().filter(|name| allocate([*name]).get(*name) != addresses.get(*name)).count();
        let expected = 40_000_u64.pow(2) / 2 / (1 << 24);
        assert!((1..=2 * expected).contains(&(moved as u64)), "{moved} collisions, {expected} expected");
    }
}
