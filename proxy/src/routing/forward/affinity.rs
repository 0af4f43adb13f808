//! Finds the key of a request for consistent hashing, and the table by which another cluster maps it to an endpoint.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use isthmus_http::{Headers, RequestHead};
use isthmus_mesh::{
    hash::fnv1a,
    model::{Algorithm, HashCookie, HashKey, HashTableKind},
    name::ClusterName,
    request::{hash_table::MAX_LISTED_MEMBERS, internal::sessions::Session, priority::Priority, remarks::Remarks},
};
use isthmus_wire::tunnel::{HashTable, hash_table::Kind};

use super::Target;
use crate::{telemetry::details::Details, worker::Worker};

/// The hash of a request's key.
pub(crate) struct Affinity {
    pub(crate) hash: u64,
    /// The value of `Set-Cookie`, if the key is a cookie that the client does not have yet.
    pub(super) new_cookie: Option<String>,
}

impl Affinity {
    /// Hashes a request, or without one a connection. `None` means that the policy does not hash, or the key is
    /// missing.
    pub(crate) fn of(worker: &Worker, target: &Target<'_>, head: Option<&RequestHead>) -> Option<Self> {
        let Algorithm::Hash(hashing) = &target.policy.load_balancer.algorithm else { return None };
        match &hashing.key {
            HashKey::Header(name) => {
                let mut values: Vec<_> = head?.headers.values_of(name).collect();
                // The order of repeated headers must not change the hash.
                values.sort_unstable();
                (!values.is_empty()).then(|| Self::new(&values.join(&b',')))
            }
            HashKey::Cookie(cookie) => Self::of_cookie(cookie, &head?.headers),
            HashKey::QueryParameter(name) => {
                let query = head?.target.path_and_query().splitn(2, |byte| *byte == b'?').nth(1)?;
                value_in(query, b'&', name).map(Self::new)
            }
            HashKey::SourceAddress => {
                let config = &worker.shared.config;
                let client = target.details.and_then(Details::client_address);
                // An application may reach its sidecar from localhost, which does not tell it from others.
                let address = client.filter(|ip| *ip != Ipv4Addr::LOCALHOST && *ip != Ipv6Addr::LOCALHOST);
                Some(Self::new(address.unwrap_or(config.common.address).to_canonical().to_string().as_bytes()))
            }
        }
    }

    /// Returns the session of a request with this affinity, or without a key. `None`: the policy does not hash.
    pub(super) fn session(affinity: Option<&Self>, target: &Target<'_>) -> Option<Session> {
        if !matches!(target.policy.load_balancer.algorithm, Algorithm::Hash(_)) {
            return None;
        }
        let caller = match target.details.and_then(Details::client_address).map(|address| address.to_canonical()) {
            Some(IpAddr::V4(address)) => fnv1a(address.octets()),
            Some(IpAddr::V6(address)) => fnv1a(address.octets()),
            None => 0,
        };
        let key = affinity.map_or(Remarks::NEW_SESSION, |affinity| affinity.hash);
        Some(Session { caller, key, is_new: affinity.is_some_and(|affinity| affinity.new_cookie.is_some()) })
    }

    fn new(key: &[u8]) -> Self {
        Self { hash: fnv1a(key.iter().copied()), new_cookie: None }
    }

    fn of_cookie(cookie: &HashCookie, headers: &Headers) -> Option<Self> {
        let HashCookie { name, attributes } = cookie;
        if let Some(value) = headers.values_of("cookie").find_map(|cookies| value_in(cookies, b';', name)) {
            return Some(Self::new(
                value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(value),
            ));
        }
        let attributes = attributes.as_ref()?;
        let value = format!("{:016x}", fastrand::u64(..));
        Some(Self { new_cookie: Some(format!("{name}=\"{value}\"{attributes}")), ..Self::new(value.as_bytes()) })
    }
}

/// The hash table of a policy, for the endpoints of a remote cluster.
#[derive(Clone, Copy)]
pub(crate) struct RemoteHashing(HashTableKind);

impl RemoteHashing {
    /// Returns `None` if the policy does not hash, the client has chosen a pod, or a gateway cannot list all endpoints.
    pub(crate) fn of(target: &Target<'_>, priority: &Priority) -> Option<Self> {
        let Algorithm::Hash(hashing) = &target.policy.load_balancer.algorithm else { return None };
        (target.state.pinned.is_none() && priority.usable as usize <= MAX_LISTED_MEMBERS).then_some(Self(hashing.table))
    }

    /// Returns the table unless a gateway of an earlier release, in either cluster, would ignore it. All streams then
    /// stay with rendezvous hashing, so that the endpoint of a key does not depend on the gateways that a stream takes.
    pub(super) fn kind(self, worker: &Worker, cluster: &ClusterName) -> Option<HashTableKind> {
        let snapshot = worker.shared.snapshot.load();
        let gateways = &snapshot.mesh.as_ref()?.gateways;
        (!worker.shared.path_updates.lacks_hash_tables(gateways, cluster)).then_some(self.0)
    }

    /// Returns the same for the header of a stream.
    pub(crate) fn for_header(self, worker: &Worker, cluster: &ClusterName) -> Option<HashTable> {
        self.kind(worker, cluster).map(header_field)
    }
}

/// Returns `Header.hash_table` for a kind of table.
pub(super) fn header_field(kind: HashTableKind) -> HashTable {
    let kind = match kind {
        HashTableKind::Ring(size) => Kind::Ring(size),
        HashTableKind::Maglev(size) => Kind::Maglev(size),
    };
    HashTable { kind: Some(kind), ..HashTable::default() }
}

/// Returns the first value of a name in a list of `name=value`.
fn value_in<'a>(list: &'a [u8], separator: u8, name: &str) -> Option<&'a [u8]> {
    list.split(|byte| *byte == separator)
        .find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}
