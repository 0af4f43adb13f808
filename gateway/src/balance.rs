//! Selects the endpoint for a stream. Randomness is an argument.
//!
//! An endpoint matches if it is usable, has the required labels and offers the port; if the header asks for it, unready
//! endpoints match too. Of those that match, endpoints to avoid and unready ones come last. With an affinity hash,
//! rendezvous hashing orders the rest; otherwise the endpoint with the fewest open connections comes first, and ties
//! are broken at random. A stream that names a hash table gets its endpoint from that table instead.

use std::collections::BTreeMap;

use isthmus_mesh::{
    hash::rendezvous,
    model::{Endpoint, EndpointState, HashTableKind},
    name::EndpointId,
    request::balance::CONNECTION_TOLERANCE,
};

/// What the header of a stream requires of an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requirements {
    /// The port of the service; 0 for any.
    pub port: u16,
    /// The labels that the endpoint must have.
    pub labels: BTreeMap<String, String>,
    /// The zone that the endpoint must be in; empty for any.
    pub zone: String,
    /// The one endpoint that may be used, whatever its load; empty for any.
    pub endpoint_id: String,
    /// Endpoints that are used only if no other matches.
    pub avoid: Vec<String>,
    /// Streams with the same hash go to the same endpoint; 0 for none.
    pub affinity: u64,
    /// The table that maps the hash to an endpoint, in place of rendezvous hashing.
    pub hash_table: Option<TableRequest>,
    /// If true, unready endpoints are used when no other matches.
    pub include_unready: bool,
    /// True for the TCP connection of a client. Loads within [`CONNECTION_TOLERANCE`] of the least load are then a tie.
    pub is_opaque: bool,
}

/// What the header of a stream says about the hash table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableRequest {
    /// The kind and size of the table.
    pub kind: HashTableKind,
    /// The seed of the member that the client wants; 0 if the hash decides.
    pub member: u64,
    /// True if the client wants the list of all members.
    pub lists_members: bool,
}

impl Requirements {
    /// Returns true if an endpoint in this state may be used.
    #[must_use]
    pub fn allows(&self, state: EndpointState) -> bool {
        state.is_usable() || self.include_unready && state == EndpointState::Unready
    }

    /// Returns true if an endpoint may be used, and is in the subset and the zone.
    #[must_use]
    pub fn selects(&self, endpoint: &Endpoint) -> bool {
        self.allows(endpoint.state)
            && (self.zone.is_empty() || self.zone == endpoint.locality.zone)
            && self.labels.iter().all(|(key, value)| endpoint.labels.get(key) == Some(value))
    }

    /// Returns true if an endpoint meets all requirements.
    #[must_use]
    pub fn matches(&self, endpoint: &Endpoint) -> bool {
        self.selects(endpoint)
            && (self.endpoint_id.is_empty() || self.endpoint_id == endpoint.id.as_str())
            && (self.port == 0 || endpoint.targets.is_empty() || endpoint.targets.contains_key(&self.port))
    }

    /// Returns true if an endpoint is used only if no other matches.
    #[must_use]
    pub fn avoids(&self, endpoint: &Endpoint) -> bool {
        self.avoid.iter().any(|id| id == endpoint.id.as_str())
    }
}

/// Returns the endpoints that match, best first.
#[must_use]
pub fn rank<'a>(
    endpoints: impl IntoIterator<Item = &'a Endpoint>,
    requirements: &Requirements,
    open_connections: impl Fn(&EndpointId) -> usize,
    mut random: impl FnMut() -> u32,
) -> Vec<&'a Endpoint> {
    let is_match = |endpoint: &&Endpoint| requirements.matches(endpoint);
    let mut keyed: Vec<_> = endpoints
        .into_iter()
        .filter(is_match)
        .map(|endpoint| {
            let avoided = requirements.avoids(endpoint);
            let is_not_ready = endpoint.state != EndpointState::Ready;
            let load = match requirements.affinity {
                0 => (0, open_connections(&endpoint.id)),
                hash => (u64::MAX - rendezvous(hash, endpoint.id.as_str()), 0),
            };
            ((!endpoint.state.is_usable(), avoided, is_not_ready, load, random()), endpoint)
        })
        .collect();
    if requirements.is_opaque
        && let Some((_, _, _, (_, least), _)) = keyed.iter().map(|(key, _)| *key).min()
    {
        for ((_, _, _, (_, open), _), _) in &mut keyed {
            *open = open.saturating_sub(least + CONNECTION_TOLERANCE as usize);
        }
    }
    keyed.sort_by_key(|(key, _)| *key);
    keyed.into_iter().map(|(_, endpoint)| endpoint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(id: &str, state: EndpointState, version: &str) -> Endpoint {
        Endpoint {
            id: id.parse().unwrap(),
            address: "127.0.0.1:15006".parse().unwrap(),
            locality: Default::default(),
            labels: [("version".to_owned(), version.to_owned())].into(),
            identity: "spiffe://west.mesh.test/ns/a/sa/b".parse().unwrap(),
            weight: 1,
            state,
            targets: [(80, 9080)].into(),
            reach: Default::default(),
        }
    }

    fn endpoints() -> Vec<Endpoint> {
        vec![
            endpoint("a", EndpointState::Ready, "v1"),
            endpoint("b", EndpointState::Ready, "v2"),
            endpoint("c", EndpointState::Unknown, "v1"),
            endpoint("d", EndpointState::Draining, "v1"),
        ]
    }

    fn ranked_ids(requirements: &Requirements, open: impl Fn(&EndpointId) -> usize) -> Vec<String> {
        let endpoints = endpoints();
        rank(&endpoints, requirements, open, || 0).iter().map(|endpoint| endpoint.id.to_string()).collect()
    }

    #[test]
    fn a_few_more_connections_do_not_keep_a_tcp_connection_from_an_endpoint() {
        let opaque = Requirements { is_opaque: true, ..Requirements::default() };
        assert_eq!(ranked_ids(&opaque, |id| if id.as_str() == "a" { 21 } else { 20 }), ["a", "b", "c"]);
        assert_eq!(ranked_ids(&opaque, |id| if id.as_str() == "a" { 40 } else { 20 }), ["b", "a", "c"]);
    }

    #[test]
    fn the_least_loaded_usable_endpoint_is_first_and_avoided_ones_are_last() {
        let load = |id: &EndpointId| if id.as_str() == "a" { 3 } else { 1 };
        assert_eq!(ranked_ids(&Requirements::default(), load), ["b", "a", "c"]);
        assert_eq!(
            ranked_ids(&Requirements { avoid: vec!["b".into()], ..Requirements::default() }, load),
            ["a", "c", "b"]
        );
        let labels = [("version".to_owned(), "v1".to_owned())].into();
        assert_eq!(ranked_ids(&Requirements { labels, ..Requirements::default() }, load), ["a", "c"]);
        assert_eq!(ranked_ids(&Requirements { endpoint_id: "a".into(), ..Requirements::default() }, load), ["a"]);
        assert!(ranked_ids(&Requirements { endpoint_id: "d".into(), ..Requirements::default() }, load).is_empty());
        assert!(ranked_ids(&Requirements { zone: "b".into(), ..Requirements::default() }, load).is_empty());
        assert!(ranked_ids(&Requirements { port: 81, ..Requirements::default() }, load).is_empty());
    }

    #[test]
    fn unready_endpoints_are_last_and_only_on_request() {
        let endpoints: Vec<_> = ["a", "b", "c", "d"]
            .into_iter()
            .zip([EndpointState::Unready, EndpointState::Unknown, EndpointState::Draining, EndpointState::Ready])
            .map(|(id, state)| endpoint(id, state, "v1"))
            .collect();
        let ids = |requirements: &Requirements| -> Vec<String> {
            rank(&endpoints, requirements, |_| 0, || 0).iter().map(|endpoint| endpoint.id.to_string()).collect()
        };
        assert_eq!(ids(&Requirements::default()), ["d", "b"]);
        let all = Requirements { include_unready: true, ..Requirements::default() };
        assert_eq!(ids(&all), ["d", "b", "a"], "what leaves on purpose is left alone");
        let avoided = Requirements { avoid: vec!["b".into(), "d".into()], ..all };
        assert_eq!(ids(&avoided), ["d", "b", "a"], "a doubt is less than what an endpoint says of itself");
    }

    #[test]
    fn an_affinity_hash_keeps_its_endpoint_under_load_and_hashes_spread_evenly() {
        let mut first = BTreeMap::<String, u32>::new();
        for affinity in 1..200u64 {
            let requirements = Requirements { affinity, ..Requirements::default() };
            let calm = ranked_ids(&requirements, |_| 0);
            assert_eq!(calm, ranked_ids(&requirements, |id| usize::from(id.as_str() == calm[0]) * 9));
            *first.entry(calm[0].clone()).or_default() += 1;
        }
        assert!(first["a"] > 50 && first["b"] > 50, "{first:?}");
    }
}
