//! Follows the calls to the causes of what callers suffer, and puts the causes in order.
//!
//! | module | content |
//! | --- | --- |
//! | `harm` | the deviations of the calls to one service in one cluster, and when they are reported |
//! | `explanation` | whether one of the service's own calls accounts for them |
//! | `graph` | the links between harms, and the end of each chain |
//! | `history` | the links of the last windows |
//! | `roles` | who calls whom, and which callers are entries |
//! | `chain` | the calls from an entry to a cause, in words |

mod chain;
mod explanation;
mod graph;
pub(super) mod harm;
pub(super) mod history;
mod roles;

use std::{
    cell::LazyCell,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use self::{
    explanation::SLACK_MS,
    graph::Graph,
    harm::{Harm, Key, harms},
    history::History,
    roles::Roles,
};
use super::{deviations::Call, latency};
use crate::{api::overview::ChainHop, state::State};

/// A service that makes calls is blamed only after a second window, in which the results of these calls have arrived.
const CALLS_KNOWN_MS: u64 = 9000;
/// Slow calls end later, and so need a third window.
const SLOW_CALLS_KNOWN_MS: u64 = 14_000;
/// With fewer harmed requests, a service that makes calls is blamed only if its harm is severe.
const FEW_HARMED: f64 = 8.0;
/// More requests often decide between candidates, so they are awaited for this time after the onset.
const UNDECIDED_MS: u64 = 24_000;
/// A change after a shorter past may be what the call has always done.
const MIN_PAST_MS: u64 = 15_000;
/// The same holds once the change has lasted this many times as long as the past.
const MAX_AGE_IN_PASTS: u64 = 4;
/// The number of candidates that are named.
const MAX_CANDIDATES: usize = 3;

/// The harm at the end of some chains, with all that follows from it.
pub(super) struct Cause<'a> {
    pub(super) service: &'a str,
    /// The harms that are reported. Those of the service itself come first, and then its victims, the nearest first.
    pub(super) harms: Vec<(Key<'a>, Harm<'a>)>,
    pub(super) chain: Vec<ChainHop>,
    /// Empty if the evidence decides.
    pub(super) candidates: Vec<&'a str>,
    /// False if it has been there for as long as its calls are known.
    pub(super) is_news: bool,
    /// True if requests of a client that serves nothing itself get a bad answer, or none.
    pub(super) fails_entry: bool,
    /// True if nothing is wrong but that requests have moved to a cluster that is further away.
    pub(super) is_distance: bool,
}

pub(super) struct Causes<'a> {
    /// The most important first.
    pub(super) list: Vec<Cause<'a>>,
    /// The harmed services whose cause is over, or needs further windows to be told.
    pub(super) pending: BTreeSet<&'a str>,
}

/// The greatest comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_news: bool,
    fails_entry: bool,
    is_more_than_slow: bool,
    is_decided: bool,
    /// Of two changes, the later one may follow from the earlier one in a way that calls do not show.
    age_ms: u64,
}

pub(super) fn causes<'a>(state: &'a State, calls: &[Call<'a>], history: &mut History) -> Causes<'a> {
    history.expire(state.now_ms);
    let harms = harms(state, calls);
    // A healthy mesh of many calls always has faint deviations. Linking them would explain nothing that is reported.
    if harms.values().all(|harm| !harm.is_evident) && state.incidents().next().is_none() {
        return Causes { list: vec![], pending: BTreeSet::new() };
    }
    let mut graph = Graph::new(harms, calls, history, state.now_ms);
    let roles = LazyCell::new(|| Roles::new(state, calls));
    let mut by_service = BTreeMap::<&str, Vec<Key<'a>>>::new();
    let mut pending = BTreeSet::new();
    for (key, harm) in &graph.harms {
        let end = graph.end(*key);
        // Callers and their sidecars notice a repair later than the repaired service does.
        let is_repaired = graph.harms.get(&end).is_none_or(Harm::has_ended);
        let is_reported = harm.is_evident || harm.has_incident && (end != *key || harm.is_significant());
        if is_reported && !is_repaired {
            by_service.entry(end.service).or_default().push(*key);
        } else if end.service != key.service {
            pending.insert(key.service);
        }
    }
    let mut ranked = vec![];
    for (service, reported) in by_service {
        let family = Family::new(&graph, service, reported);
        let candidates = family.candidates();
        if family.is_ripe(&roles, &candidates) {
            let rank = family.rank(&roles, candidates.is_empty());
            let is_distance = family.ends.iter().all(|end| family.is_distance(state, *end));
            let chain = family.most_affected(&roles).map(|first| chain::chain(&graph, first)).unwrap_or_default();
            let Rank { is_news, fails_entry, .. } = rank;
            let cause = Cause { service, harms: vec![], chain, candidates, is_news, fails_entry, is_distance };
            let has_moved = family.harms(&family.ends).all(Harm::has_moved);
            ranked.push(Ranked { rank, listed: family.listed(), has_moved, cause });
        } else {
            pending.extend(family.members.iter().map(|key| key.service));
        }
    }
    ranked.sort_by(|a, b| b.rank.cmp(&a.rank));
    if ranked.len() > 1 {
        put_deepest_first(&mut ranked, &roles);
    }
    let list = ranked.into_iter().map(|Ranked { listed, cause, .. }| Cause {
        harms: listed.iter().filter_map(|key| graph.harms.remove_entry(key)).collect(),
        ..cause
    });
    Causes { list: list.collect(), pending }
}

struct Ranked<'a> {
    rank: Rank,
    listed: Vec<Key<'a>>,
    /// True if it only harms calls that have come from another cluster.
    has_moved: bool,
    cause: Cause<'a>,
}

/// Harm spreads from callees to callers, also where the counts are too small to show it. So the first cause gives way to
/// a service that it depends on, if both began together.
fn put_deepest_first<'a>(ranked: &mut [Ranked<'a>], roles: &Roles<'a>) {
    for _ in 0..MAX_CANDIDATES {
        let [first, others @ ..] = &*ranked else { return };
        let dependencies = roles.dependencies(first.cause.service);
        let is_deeper = |other: &Ranked<'_>| {
            let are_news = first.rank.is_news && other.rank.is_news;
            let is_weighed = first.cause.candidates.contains(&other.cause.service);
            let lead_ms = other.rank.age_ms.saturating_sub(first.rank.age_ms);
            let lag_ms = first.rank.age_ms.saturating_sub(other.rank.age_ms);
            let are_together = lag_ms <= SLACK_MS && lead_ms <= 2 * SLACK_MS;
            are_news && are_together && !is_weighed && !other.has_moved && dependencies.contains(other.cause.service)
        };
        let Some(position) = others.iter().position(is_deeper) else { return };
        ranked.get_mut(..position + 2).into_iter().for_each(|front| front.rotate_right(1));
    }
}

/// The reported harms whose chains end at one service.
struct Family<'a, 'g> {
    graph: &'g Graph<'a>,
    service: &'a str,
    /// The ends come first, and are among them even if only their victims are evident.
    members: Vec<Key<'a>>,
    ends: Vec<Key<'a>>,
}

impl<'a, 'g> Family<'a, 'g> {
    fn new(graph: &'g Graph<'a>, service: &'a str, mut members: Vec<Key<'a>>) -> Self {
        let mut ends: Vec<_> = members.iter().map(|key| graph.end(*key)).collect();
        ends.sort_unstable();
        ends.dedup();
        members.extend(&ends);
        members.sort_by_cached_key(|key| (key.service != service, graph.distance(*key), *key));
        members.dedup();
        Self { graph, service, members, ends }
    }

    fn harms(&self, keys: &[Key<'a>]) -> impl Iterator<Item = &'g Harm<'a>> {
        keys.iter().filter_map(|key| self.graph.harms.get(key))
    }

    /// Leaves out that the service is slower in the clusters to which its requests have moved.
    fn listed(&self) -> Vec<Key<'a>> {
        let is_detour = |key: &Key<'a>| {
            let is_slow = self.graph.harms.get(key).is_some_and(Harm::is_only_slow);
            key.service == self.service && self.graph.distance(*key) > 0 && is_slow
        };
        self.members.iter().copied().filter(|key| !is_detour(key)).collect()
    }

    /// Returns the services that may be the cause, unless only one remains.
    fn candidates(&self) -> Vec<&'a str> {
        let rival = |key: &Key<'a>| Some(self.graph.end(Key::of(self.graph.link(*key).explanation.rival?.deviation)));
        let mut others: Vec<_> = match self.harms(&self.ends).any(Harm::is_significant) {
            // One end without a rival is enough to show that the service has a fault.
            true => self.ends.iter().map(rival).collect::<Option<_>>().unwrap_or_default(),
            // The deviation of the last call may be chance, and then the fault is that of the nearest victim.
            false => self.members.iter().filter(|key| key.service != self.service).take(1).copied().collect(),
        };
        // A ring ends at the service itself.
        others.extend(self.ends.iter().filter_map(|end| {
            let call = self.graph.link(*end).explanation.rival?;
            Some(Key::of(call.deviation)).filter(|key| self.graph.end(*key) == *end)
        }));
        let mut candidates = vec![self.service];
        for other in others {
            if !candidates.contains(&other.service) && candidates.len() < MAX_CANDIDATES {
                candidates.push(other.service);
            }
        }
        if candidates.len() > 1 { candidates } else { vec![] }
    }

    /// Returns false while further requests may still show that the service is a victim.
    fn is_ripe(&self, roles: &Roles<'_>, candidates: &[&str]) -> bool {
        let Some(age_ms) = self.harms(&self.members).filter_map(Harm::age_ms).max() else { return true };
        let makes_calls = roles.makes_calls(self.service);
        let ends = || self.harms(&self.ends);
        // A rare call of the service may have harmed so few requests without becoming significant itself.
        let are_few = makes_calls && ends().map(Harm::harmed_requests).sum::<f64>() < FEW_HARMED;
        if are_few && !ends().any(Harm::is_severe) {
            return false;
        }
        let wait_ms = match candidates {
            [] if !makes_calls => 0,
            [] if !are_few && ends().all(Harm::is_only_slow) => SLOW_CALLS_KNOWN_MS,
            [] if !are_few => CALLS_KNOWN_MS,
            _ => UNDECIDED_MS,
        };
        age_ms >= wait_ms
    }

    fn rank(&self, roles: &Roles<'_>, is_decided: bool) -> Rank {
        let age_ms = self.harms(&self.ends).filter_map(Harm::age_ms).max().unwrap_or(0);
        // A fault that was always there is news if traffic has just moved to it, and its victims show that.
        let is_news = self.harms(&self.members).any(is_news);
        Rank {
            is_news,
            fails_entry: self.harms(&self.members).any(|harm| roles.fails_entry(harm)),
            is_more_than_slow: !self.harms(&self.ends).all(Harm::is_only_slow),
            is_decided,
            age_ms: if is_news { age_ms } else { u64::MAX - age_ms },
        }
    }

    /// The distance of one caller does not excuse a service that is slow for another.
    fn is_distance(&self, state: &State, end: Key<'a>) -> bool {
        let Some(harm) = self.graph.harms.get(&end).filter(|harm| harm.is_only_slow()) else { return false };
        let is_far = |call: &Call<'_>| latency::is_distance(state, *call);
        let is_slow = |call: &Call<'_>| call.is_active && latency::is_slow(state, *call);
        let calls = harm.leading();
        calls.iter().any(is_far) && !calls.iter().any(is_slow)
    }

    /// Returns the victim with which the chain begins. `None`: the cause harms no other service.
    fn most_affected(&self, roles: &Roles<'_>) -> Option<Key<'a>> {
        let victims = self.members.iter().filter(|key| key.service != self.service);
        let weights = victims.filter_map(|key| {
            let harm = self.graph.harms.get(key)?;
            let harmed_rps = harm.excess_rps();
            Some((roles.fails_entry(harm), self.graph.distance(*key), (1000.0 * harmed_rps) as u64, Reverse(*key)))
        });
        weights.max().map(|(.., Reverse(key))| key)
    }
}

/// Sidecars begin to decline some time after the failures, so their start is news only if the failures are.
fn is_news(harm: &Harm<'_>) -> bool {
    let leading = harm.leading();
    let has_changed = |Call { deviation, .. }: &Call<'_>| {
        let past_ms = deviation.watched_ms.saturating_sub(deviation.age_ms);
        deviation.is_change && past_ms >= MIN_PAST_MS.max(deviation.age_ms / MAX_AGE_IN_PASTS)
    };
    leading.is_empty() || leading.iter().any(has_changed)
}
