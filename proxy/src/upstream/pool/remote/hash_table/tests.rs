//! A worker's table against a remote gateway that answers at once.

use std::collections::BTreeSet;

use super::*;

const KIND: HashTableKind = HashTableKind::Maglev(251);

#[derive(Default)]
struct Bench {
    table: RemoteTable,
    members: Vec<Member>,
    /// The seeds of the members that complete no handshake.
    frozen: Vec<u64>,
    connected: BTreeSet<u64>,
    opened: usize,
    now: Duration,
}

impl Bench {
    fn with_members(numbers: std::ops::Range<u32>) -> Self {
        Self { members: members(numbers), ..Self::default() }
    }

    /// Returns the member that a client in the serving cluster picks.
    fn local(&self, hash: u64) -> u64 {
        let table = HashTable::of_members(KIND, self.members.iter().copied());
        self.members[table.find(hash, |index| !self.frozen.contains(&self.members[index].seed)).unwrap()].seed
    }

    fn request(&mut self, hash: u64) -> Step {
        for _ in 0..8 {
            let connection_to =
                |seed| self.connected.contains(&seed).then_some(Connected { is_suitable: true, is_lasting: true });
            let usable_endpoints = u32::try_from(self.members.len()).unwrap();
            let lookup = Lookup {
                hash,
                kind: KIND,
                usable_endpoints,
                may_wait: true,
                has_connections: !self.connected.is_empty(),
                tried: &[],
                connection_to: &connection_to,
            };
            let (step, openings) = self.table.select(&lookup, self.now);
            for opening in openings {
                self.answer(opening);
            }
            if step != Step::Wait {
                return step;
            }
        }
        Step::Wait
    }

    fn answer(&mut self, opening: TableOpening) {
        self.opened += 1;
        let wanted = opening.member.filter(|seed| self.members.iter().any(|member| member.seed == *seed));
        let seed = Some(wanted.unwrap_or_else(|| self.local(opening.hash))).filter(|seed| !self.frozen.contains(seed));
        self.connected.extend(seed);
        let listed = HashMembers {
            seeds: self.members.iter().map(|member| member.seed).collect(),
            weights: self.members.iter().map(|member| member.weight).collect(),
        };
        self.table.finish(opening, seed.map(|seed| (seed, listed)), self.now);
    }

    fn assert_agrees(&mut self) {
        for hash in 0..100 {
            assert_eq!(self.request(hash), Step::Use(self.local(hash)));
        }
    }
}

fn members(numbers: std::ops::Range<u32>) -> Vec<Member> {
    numbers.map(|number| Member::new(&format!("pod-{number}"), 1 + number % 3)).collect()
}

#[test]
fn keys_lead_to_the_members_of_local_clients_over_one_connection_each() {
    let mut bench = Bench::with_members(0..8);
    bench.assert_agrees();
    assert!(bench.opened <= 9, "{}", bench.opened);
}

#[test]
fn another_number_of_endpoints_counts_at_once_and_a_replaced_endpoint_when_the_list_is_renewed() {
    let mut bench = Bench::with_members(0..4);
    bench.assert_agrees();
    bench.members = members(0..5);
    bench.assert_agrees();
    bench.members = members(1..6);
    bench.now += LIST_LIFETIME;
    bench.request(0);
    bench.assert_agrees();
}

#[test]
fn only_the_keys_of_an_unreachable_member_move_and_they_return() {
    let mut bench = Bench::with_members(0..4);
    let owner = bench.local(0);
    bench.frozen = vec![owner];
    bench.assert_agrees();
    assert!(bench.opened <= 4 + usize::from(MAX_FAILURES), "{}", bench.opened);
    bench.frozen.clear();
    bench.now += RETRY_PAUSE;
    assert_ne!(bench.request(0), Step::Use(owner), "no request waits for it");
    bench.assert_agrees();
}

#[test]
fn there_is_no_table_if_the_gateway_lists_no_members() {
    let mut table = RemoteTable::default();
    let lookup = Lookup {
        hash: 1,
        kind: KIND,
        usable_endpoints: 1,
        has_connections: true,
        may_wait: true,
        tried: &[],
        connection_to: &|_| None,
    };
    let (step, openings) = table.select(&lookup, Duration::ZERO);
    assert_eq!(step, Step::Wait);
    table.finish(openings[0], Some((7, HashMembers::default())), Duration::ZERO);
    assert_eq!(table.select(&lookup, Duration::ZERO), (Step::WithoutTable, vec![]));
}
