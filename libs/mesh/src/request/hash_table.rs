//! Consistent hashing: maps the hash of a key to an endpoint, so that few keys move when endpoints come and go. The
//! result depends only on the names and weights of the endpoints, so all proxies and gateways agree. It must therefore
//! stay the same in every release.

use crate::{
    hash::{fnv1a, mix},
    model::HashTableKind,
};

/// Limit of the configured size, which is prime. A table is built while a request waits.
pub const MAX_SIZE: u32 = 131_071;
/// Up to this number of points, each endpoint has the configured size for itself. Its points then do not depend on the
/// number of endpoints, and no key moves between two that stay.
const RING_POINTS: u64 = 65_536;
/// Limit of the members that a gateway lists for a client in another cluster. So many fit into one frame.
pub const MAX_LISTED_MEMBERS: usize = 1024;

/// A ring (Karger et al., 1997) or a Maglev table (Eisenbud et al., 2016).
#[derive(Debug)]
pub struct HashTable {
    /// The position of each entry on the ring, ascending. Empty for Maglev.
    points: Vec<u32>,
    /// The endpoint of each entry.
    entries: Vec<u32>,
}

/// What a table needs to know of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// The hash of its name.
    pub seed: u64,
    /// Its weight; 0 counts as 1.
    pub weight: u32,
}

impl Member {
    /// Describes the endpoint with this name and weight.
    #[must_use]
    pub fn new(name: &str, weight: u32) -> Self {
        Self { seed: Self::seed_of(name), weight }
    }

    /// Returns the seed of the endpoint with this name.
    #[must_use]
    pub fn seed_of(name: &str) -> u64 {
        mix(fnv1a(name.bytes()))
    }
}

/// A member with its place in the caller's list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Numbered {
    seed: u64,
    weight: u64,
    index: u32,
}

impl HashTable {
    /// Builds the table for endpoints with these names and weights.
    #[must_use]
    pub fn new<'a>(kind: HashTableKind, endpoints: impl IntoIterator<Item = (&'a str, u32)>) -> Self {
        Self::of_members(kind, endpoints.into_iter().map(|(name, weight)| Member::new(name, weight)))
    }

    /// Builds the table for these members. The size of a Maglev table must be prime, or building it may take minutes.
    #[must_use]
    pub fn of_members(kind: HashTableKind, members: impl IntoIterator<Item = Member>) -> Self {
        let numbered = |(index, Member { seed, weight })| Numbered { seed, weight: weight.max(1).into(), index };
        let mut members: Vec<_> = (0..).zip(members).map(numbered).collect();
        members.sort_unstable();
        match (members.iter().map(|member| member.weight).max(), kind) {
            (None, _) => Self { points: vec![], entries: vec![] },
            (Some(heaviest), HashTableKind::Ring(size)) => Self::ring(&members, heaviest, size.min(MAX_SIZE).into()),
            (Some(heaviest), HashTableKind::Maglev(size)) => Self::maglev(&members, heaviest, size.clamp(2, MAX_SIZE)),
        }
    }

    fn ring(members: &[Numbered], heaviest: u64, size: u64) -> Self {
        let most = size.min(RING_POINTS.max(size).div_ceil(members.len() as u64).next_power_of_two()).max(1);
        let points_of = |&Numbered { seed, weight, index }: &Numbered| {
            (0..(most * weight).div_ceil(heaviest)).map(move |number| (position(seed.wrapping_add(number)), index))
        };
        let mut all: Vec<_> = members.iter().flat_map(points_of).collect();
        all.sort_by_key(|(point, _)| *point);
        let (points, entries) = all.into_iter().unzip();
        Self { points, entries }
    }

    /// The endpoints take turns by weight, and each takes the next free entry of its own permutation.
    fn maglev(members: &[Numbered], heaviest: u64, size: u32) -> Self {
        let mut entries = vec![None; size as usize];
        let (mut free, size) = (size, u64::from(size));
        let mut cursors: Vec<_> = members.iter().map(|member| member.seed % size).collect();
        for round in 0..size {
            let turns =
                members.iter().zip(&mut cursors).filter(|(member, _)| round * member.weight % heaviest < member.weight);
            for (member, cursor) in turns.take(free as usize) {
                let step = 1 + mix(member.seed) % (size - 1);
                for _ in 0..size {
                    *cursor = (*cursor + step) % size;
                    if let Some(entry @ None) = entries.get_mut(*cursor as usize) {
                        *entry = Some(member.index);
                        break;
                    }
                }
                free -= 1;
            }
        }
        Self { points: vec![], entries: entries.into_iter().flatten().collect() }
    }

    /// Returns the index of the endpoint for a hash. The keys of one that is not `accepted` spread over the others.
    #[must_use]
    pub fn find(&self, hash: u64, accepted: impl Fn(usize) -> bool) -> Option<usize> {
        let position = position(hash);
        let start = if self.points.is_empty() {
            (position as usize).checked_rem(self.entries.len())?
        } else {
            self.points.partition_point(|point| *point < position)
        };
        let (before, after) = self.entries.split_at_checked(start)?;
        after.iter().chain(before).map(|index| *index as usize).find(|index| accepted(*index))
    }
}

fn position(hash: u64) -> u32 {
    (mix(hash) >> 32) as u32
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    const RING: HashTableKind = HashTableKind::Ring(512);
    const MAGLEV: HashTableKind = HashTableKind::Maglev(2003);
    const KINDS: [HashTableKind; 2] = [RING, MAGLEV];

    fn owners<'a>(kind: HashTableKind, endpoints: &[(&'a str, u32)]) -> Vec<&'a str> {
        let table = HashTable::new(kind, endpoints.iter().copied());
        (0..2000).map(|hash| endpoints[table.find(hash, |_| true).unwrap()].0).collect()
    }

    /// Counts the keys of the other endpoints that move when the first one leaves.
    fn moved_between_the_others(kind: HashTableKind, endpoints: &[(&str, u32)]) -> usize {
        let changes = owners(kind, endpoints).into_iter().zip(owners(kind, &endpoints[1..]));
        changes.filter(|(old, new)| old != new && *old != endpoints[0].0).count()
    }

    /// Returns the standard deviation of the part of 2,000 keys that an endpoint with this share gets. The keys are a
    /// random sample, and so are the points of a ring, of which the heaviest endpoint has the configured number.
    fn deviation(kind: HashTableKind, share: f64, heaviest_share: f64) -> f64 {
        let of_points = match kind {
            HashTableKind::Ring(size) => heaviest_share / f64::from(size),
            HashTableKind::Maglev(_) => 0.0,
        };
        (share * (1.0 - share) * (1.0 / 2000.0 + of_points)).sqrt()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 12, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn keys_follow_the_weights_in_any_order_and_stay_on_a_ring_when_another_endpoint_leaves(
            weights in prop::collection::btree_map("[a-z]{8}", 1..4u32, 2..8),
        ) {
            let mut endpoints: Vec<_> = weights.iter().map(|(name, weight)| (name.as_str(), *weight)).collect();
            endpoints.sort_by_key(|(_, weight)| *weight);
            let share_of = |weight: u32| f64::from(weight) / f64::from(weights.values().sum::<u32>());
            let heaviest_share = share_of(*weights.values().max().unwrap());
            for kind in KINDS {
                let before = owners(kind, &endpoints);
                for (name, weight) in &endpoints {
                    let part = before.iter().filter(|owner| *owner == name).count() as f64 / 2000.0;
                    let share = share_of(*weight);
                    // Chance exceeds this about once in 500 runs of 5,000 cases.
                    prop_assert!((part - share).abs() < 5.5 * deviation(kind, share, heaviest_share));
                }
                prop_assert_eq!(&before, &owners(kind, &endpoints.iter().rev().copied().collect::<Vec<_>>()));
            }
            prop_assert_eq!(moved_between_the_others(RING, &endpoints), 0);
        }
    }

    /// Maglev has no bound for each set of endpoints: many keys move between two that happen to have the same step.
    #[test]
    fn few_keys_of_a_maglev_table_move_on_average_when_another_endpoint_leaves() {
        let moved_in = |set: u32| {
            let names: Vec<_> = (0..3 + set % 5).map(|number| format!("pod-{set}-{number}")).collect();
            let endpoints: Vec<_> = names.iter().map(String::as_str).zip([1, 2, 3].into_iter().cycle()).collect();
            moved_between_the_others(MAGLEV, &endpoints)
        };
        let average = (0..20).map(moved_in).sum::<usize>() / 20;
        assert!(average <= 40, "{average} of 2,000 keys");
    }

    #[test]
    fn only_the_keys_of_an_endpoint_that_is_not_accepted_move() {
        for kind in KINDS {
            let table = HashTable::new(kind, [("a", 1), ("b", 1), ("c", 1)]);
            for hash in 0..200 {
                let (usual, without) = (table.find(hash, |_| true), table.find(hash, |index| index != 0));
                assert!(without > Some(0) && (usual == Some(0) || usual == without));
            }
            assert_eq!((table.find(1, |_| false), HashTable::new(kind, []).find(1, |_| true)), (None, None));
        }
    }
}
