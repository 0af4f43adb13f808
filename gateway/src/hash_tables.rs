//! Maps the hash of a stream to an endpoint with the ring or Maglev table that its client names. Sidecars in this cluster
//! build the same table, so a key leads to the same endpoint from every cluster.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use isthmus_mesh::{
    model::{Endpoint, HashTableKind},
    name::ServiceName,
    request::hash_table::{HashTable, MAX_LISTED_MEMBERS, MAX_SIZE, Member},
};
use isthmus_wire::tunnel::{self, HashMembers, hash_table::Kind};
use parking_lot::Mutex;

use crate::balance::{Requirements, TableRequest};

/// The most tables that are kept. One of the default size takes up to 512 KiB.
const MAX_TABLES: usize = 128;

/// Reads `Header.hash_table`. Returns `None` for a kind of table that only a later release knows.
///
/// # Errors
/// A sentence, if no table can have the size.
pub fn parse_request(table: &tunnel::HashTable) -> Result<Option<TableRequest>, String> {
    let kind = match table.kind {
        None => return Ok(None),
        Some(Kind::Ring(size)) => HashTableKind::Ring(size.min(MAX_SIZE)),
        Some(Kind::Maglev(size)) if is_prime(size.min(MAX_SIZE)) => HashTableKind::Maglev(size.min(MAX_SIZE)),
        Some(Kind::Maglev(size)) => return Err(format!("the size of a Maglev table must be prime, not {size}")),
    };
    Ok(Some(TableRequest { kind, member: table.member, lists_members: table.list_members }))
}

fn is_prime(number: u32) -> bool {
    number >= 2 && !(2..=number.isqrt()).any(|divisor| number.is_multiple_of(divisor))
}

/// The tables in use, because building one takes milliseconds. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct HashTables(Arc<Mutex<HashMap<Subset, Arc<Built>>>>);

/// The endpoints for which there is one table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Subset {
    service: ServiceName,
    labels: BTreeMap<String, String>,
    zone: String,
    is_ring: bool,
}

#[derive(Debug)]
struct Built {
    kind: HashTableKind,
    members: Vec<Member>,
    table: HashTable,
}

/// The table for one stream.
pub struct StreamTable<'a> {
    requirements: &'a Requirements,
    request: TableRequest,
    /// In the order of the members.
    endpoints: Vec<&'a Endpoint>,
    built: Arc<Built>,
}

impl HashTables {
    /// Returns the table over those of a service's endpoints that a stream asks for. `None`: its header names no table.
    pub fn of<'a>(
        &self,
        service: &ServiceName,
        endpoints: impl IntoIterator<Item = &'a Endpoint>,
        requirements: &'a Requirements,
    ) -> Option<StreamTable<'a>> {
        let request = requirements.hash_table?;
        let kind = request.kind;
        // An endpoint that cannot take this stream is a member all the same, because it is one for local sidecars.
        let endpoints: Vec<_> = endpoints.into_iter().filter(|endpoint| requirements.selects(endpoint)).collect();
        let members: Vec<_> = endpoints.iter().map(|one| Member::new(one.id.as_str(), one.weight)).collect();
        if members.is_empty() {
            return None;
        }
        let subset = Subset {
            service: service.clone(),
            labels: requirements.labels.clone(),
            zone: requirements.zone.clone(),
            is_ring: matches!(kind, HashTableKind::Ring(_)),
        };
        let known = self.0.lock().get(&subset).cloned();
        let built = known.filter(|known| known.kind == kind && known.members == members).unwrap_or_else(|| {
            let table = HashTable::of_members(kind, members.iter().copied());
            self.keep(subset, Built { kind, members, table })
        });
        Some(StreamTable { requirements, request, endpoints, built })
    }

    fn keep(&self, subset: Subset, built: Built) -> Arc<Built> {
        let built = Arc::new(built);
        let mut tables = self.0.lock();
        if tables.len() >= MAX_TABLES
            && !tables.contains_key(&subset)
            && let Some(evicted) = tables.keys().nth(fastrand::usize(..MAX_TABLES)).cloned()
        {
            tables.remove(&evicted);
        }
        tables.insert(subset, Arc::clone(&built));
        built
    }
}

impl<'a> StreamTable<'a> {
    /// Returns the endpoint of the stream among the candidates. Those to avoid are taken only if no other matches.
    pub fn owner(&self, is_candidate: impl Fn(&Endpoint) -> bool) -> Option<&'a Endpoint> {
        let matches = |endpoint: &Endpoint| self.requirements.matches(endpoint) && is_candidate(endpoint);
        let is_preferred = |endpoint: &Endpoint| {
            matches(endpoint) && endpoint.state.is_usable() && !self.requirements.avoids(endpoint)
        };
        self.find(is_preferred).or_else(|| self.find(matches))
    }

    fn find(&self, accepts: impl Fn(&Endpoint) -> bool) -> Option<&'a Endpoint> {
        let is_accepted: Vec<_> = self.endpoints.iter().map(|endpoint| accepts(endpoint)).collect();
        let is_accepted = |index: usize| is_accepted.get(index) == Some(&true);
        let wanted = self.built.members.iter().position(|member| member.seed == self.request.member);
        let wanted = wanted.filter(|index| is_accepted(*index));
        let index = wanted.or_else(|| self.built.table.find(self.requirements.affinity, is_accepted))?;
        self.endpoints.get(index).copied()
    }

    /// Returns the members, if the client has asked for them and they fit into the answer.
    #[must_use]
    pub fn listed_members(&self) -> Option<HashMembers> {
        let members = &self.built.members;
        (self.request.lists_members && members.len() <= MAX_LISTED_MEMBERS).then(|| HashMembers {
            seeds: members.iter().map(|member| member.seed).collect(),
            weights: members.iter().map(|member| member.weight).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::EndpointState;

    use super::*;

    fn endpoint(number: u32) -> Endpoint {
        Endpoint {
            id: format!("pod-{number}").parse().unwrap(),
            address: "127.0.0.1:15006".parse().unwrap(),
            locality: Default::default(),
            labels: [("version".to_owned(), format!("v{}", number % 2))].into(),
            identity: "spiffe://west.mesh.test/ns/a/sa/b".parse().unwrap(),
            weight: 1 + number % 3,
            state: [EndpointState::Unready, EndpointState::Unknown]
                .get(number as usize / 2)
                .copied()
                .unwrap_or(EndpointState::Ready),
            targets: [(80, 9080)].into(),
            reach: Default::default(),
        }
    }

    fn parse(kind: Kind, member: u64) -> Result<Option<TableRequest>, String> {
        parse_request(&tunnel::HashTable { kind: Some(kind), list_members: true, member })
    }

    #[test]
    fn a_hash_leads_to_the_endpoint_that_a_local_sidecar_picks_in_the_subset() {
        let tables = HashTables::default();
        let service = ServiceName::new("a", "b").unwrap();
        let kinds = [(Kind::Ring(64), HashTableKind::Ring(64)), (Kind::Maglev(251), HashTableKind::Maglev(251))];
        for ((named, kind), count) in kinds.into_iter().flat_map(|kind| [(kind, 12), (kind, 16)]) {
            let all: Vec<_> = (0..count).map(endpoint).collect();
            let subset: Vec<_> =
                all.iter().filter(|one| one.labels["version"] == "v1" && one.state.is_usable()).collect();
            let local = HashTable::new(kind, subset.iter().map(|one| (one.id.as_str(), one.weight)));
            for affinity in 1..100 {
                let requirements = Requirements {
                    labels: [("version".to_owned(), "v1".to_owned())].into(),
                    avoid: vec![subset[2].id.to_string()],
                    affinity,
                    hash_table: parse(named, 0).unwrap(),
                    ..Requirements::default()
                };
                let table = tables.of(&service, &all, &requirements).unwrap();
                let expected = subset[local.find(affinity, |index| index != 2).unwrap()];
                assert_eq!(table.owner(|_| true).unwrap().id, expected.id);
                assert_eq!(table.owner(|one| one.id == subset[2].id).unwrap().id, subset[2].id, "the last one left");
                assert_eq!(table.listed_members().unwrap().seeds.len(), subset.len());
            }
        }
    }

    #[test]
    fn a_client_gets_the_member_that_it_wants_if_that_is_usable() {
        let all: Vec<_> = (0..8).map(endpoint).collect();
        let owner = |wanted: &str| {
            let hash_table = parse(Kind::Ring(64), Member::seed_of(wanted)).unwrap();
            let requirements = Requirements { affinity: 7, hash_table, ..Requirements::default() };
            let table = HashTables::default().of(&ServiceName::new("a", "b").unwrap(), &all, &requirements);
            table.unwrap().owner(|_| true).unwrap().id.to_string()
        };
        assert_eq!(["pod-5", "pod-6"].map(owner), ["pod-5", "pod-6"]);
        assert_eq!(owner("pod-0"), owner("no such pod"));
    }

    #[test]
    fn a_maglev_table_whose_size_is_not_prime_is_refused() {
        assert!([0, 1, 131_070].into_iter().all(|size| parse(Kind::Maglev(size), 0).is_err()));
        assert!([2, 65_537, u32::MAX].into_iter().all(|size| parse(Kind::Maglev(size), 0).is_ok()));
    }
}
