//! Links each harm to the harm that explains it, and finds the end of each chain. A harm has at most one link, so the
//! work grows only with the number of harms.

use std::collections::BTreeMap;

use super::{
    explanation::{Explanation, Outgoing, SLACK_MS},
    harm::{Harm, Harms, Key},
    history::History,
};
use crate::{diagnosis::deviations::Call, summary::Signal};

/// Until this many requests are harmed without an explanation, the service's own calls may not show why.
const FEW_REQUESTS: f64 = 40.0;
/// The same holds for this time, in which the summary of their cluster may be on its way.
const REPORTED_AFTER_MS: u64 = 12_000;

pub(super) struct Graph<'a> {
    pub(super) harms: Harms<'a>,
    links: BTreeMap<Key<'a>, Link<'a>>,
    /// The end of the chain of each harm, and the number of links to there.
    ends: BTreeMap<Key<'a>, (Key<'a>, usize)>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Link<'a> {
    /// The harm that explains this one.
    pub(super) next: Option<Key<'a>>,
    pub(super) explanation: Explanation<'a>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(harms: Harms<'a>, calls: &[Call<'a>], history: &mut History, now_ms: u64) -> Self {
        let outgoing = Outgoing::new(calls);
        let mut gravest = BTreeMap::<&str, Key<'a>>::new();
        for (key, _) in harms.iter().filter(|(key, harm)| may_move_requests(**key, harm)) {
            gravest.entry(key.service).or_insert(*key);
        }
        let link = |(key, harm): (&Key<'a>, &Harm<'a>)| {
            let explanation = outgoing.explain(*key, harm);
            let origin = gravest.get(key.service).copied().filter(|_| follows_from_move(*key, harm));
            let link = match origin {
                Some(origin) => Link { next: Some(origin), explanation: Explanation::default() },
                None => Link { next: explanation.call.map(|call| Key::of(call.deviation)), explanation },
            };
            (*key, link)
        };
        let mut graph = Self { links: harms.iter().map(link).collect(), ends: BTreeMap::new(), harms };
        graph.find_ends();
        graph.record(history, now_ms);
        if graph.recall(history, now_ms) {
            graph.find_ends();
        }
        graph
    }

    pub(super) fn link(&self, key: Key<'a>) -> Link<'a> {
        self.links.get(&key).copied().unwrap_or_default()
    }

    pub(super) fn end(&self, key: Key<'a>) -> Key<'a> {
        self.ends.get(&key).map_or(key, |(end, _)| *end)
    }

    pub(super) fn distance(&self, key: Key<'a>) -> usize {
        self.ends.get(&key).map_or(0, |(_, distance)| *distance)
    }

    /// Returns the harms from this one to the end of its chain.
    pub(super) fn path(&self, key: Key<'a>) -> impl Iterator<Item = Key<'a>> {
        std::iter::successors(Some(key), |key| self.link(*key).next)
    }

    /// Notes the links that lead to an evident fault of another service.
    fn record(&self, history: &mut History, now_ms: u64) {
        for (key, link) in &self.links {
            let Some(call) = link.explanation.call else { continue };
            let end = self.end(*key);
            let is_fault = |cause: &Harm<'_>| cause.is_evident && !(cause.is_only_slow() && cause.has_moved());
            if end.service != key.service && self.harms.get(&end).is_some_and(is_fault) {
                history.record(*key, Key::of(call.deviation), now_ms);
            }
        }
    }

    /// A service makes the same calls in each cluster and at each time. So while its own calls cannot tell, a harm is
    /// explained as it was before, or as another harm of its service is. Returns true if that changes a link.
    fn recall(&mut self, history: &History, now_ms: u64) -> bool {
        let mut has_changed = false;
        let keys: BTreeMap<Key<'_>, Key<'a>> = self.harms.keys().map(|key| (*key, *key)).collect();
        for (key, harm) in &self.harms {
            if self.link(*key).next.is_some() {
                continue;
            }
            let own = history.of_harm(*key);
            let age_ms = harm.age_ms().unwrap_or(0);
            let unexplained_ms = own.map_or(age_ms, |link| age_ms.min(now_ms.saturating_sub(link.at_ms)));
            let is_early = unexplained_ms < REPORTED_AFTER_MS
                || harm.excess_rps() * (unexplained_ms as f64) < 1000.0 * FEW_REQUESTS;
            let recalled = own.into_iter().chain(history.of_service(key.service)).find_map(|link| {
                let next = *keys.get(&link.next())?;
                let cause = self.harms.get(&next)?;
                let is_older = cause.age_ms().is_some_and(|cause_ms| age_ms > cause_ms.saturating_add(SLACK_MS));
                // Calls that begin in a cluster have no past, so none of their status codes is known to be new.
                let is_unseen = harm.has_moved() && cause.has_active(Signal::Statuses);
                let call = cause.calls.iter().find(|call| call.deviation.caller == key.service).copied();
                let explanation = Explanation { call, rival: None };
                ((is_early || is_unseen) && (own.is_some() || !is_older))
                    .then_some(Link { next: Some(next), explanation })
            });
            if let Some(link) = recalled {
                self.links.insert(*key, link);
                has_changed = true;
            }
        }
        has_changed
    }

    fn find_ends(&mut self) {
        self.ends.clear();
        let keys: Vec<_> = self.harms.keys().copied().collect();
        keys.into_iter().for_each(|key| self.follow(key));
    }

    /// Notes the end for each harm on the way from `start`.
    fn follow(&mut self, start: Key<'a>) {
        let mut path = vec![];
        let mut positions = BTreeMap::new();
        let mut current = Some(start);
        while let Some(key) = current.filter(|key| !self.ends.contains_key(key)) {
            if positions.insert(key, path.len()).is_some() {
                // Services that call each other explain each other. The ring is cut, and the other side stays a rival.
                if let Some(link) = path.last().and_then(|last| self.links.get_mut(last)) {
                    *link = Link { next: None, explanation: Explanation { call: None, rival: link.explanation.call } };
                }
                break;
            }
            path.push(key);
            current = self.link(key).next;
        }
        for key in path.into_iter().rev() {
            let end = self.link(key).next.map_or((key, 0), |next| (self.end(next), self.distance(next) + 1));
            self.ends.insert(key, end);
        }
    }
}

fn may_move_requests(key: Key<'_>, harm: &Harm<'_>) -> bool {
    // Nothing shows the end of a delay while no request gets through, but that delay is not what stops them.
    let is_past_delay = harm.is_only_slow() && !harm.calls.iter().any(|call| call.is_active);
    harm.is_significant() && !harm.has_ended() && !is_past_delay && !follows_from_move(key, harm)
}

/// Requests that have left a faulty cluster take longer in the next one, and those that no cluster takes are refused.
fn follows_from_move(key: Key<'_>, harm: &Harm<'_>) -> bool {
    key.cluster.is_empty() || harm.is_only_slow() && harm.has_moved()
}
