//! Decides which generation of the node's agent acts. Several run side by side during an upgrade, and each works out the
//! same order from what all say about themselves.
//!
//! A generation has *precedence* over one that is terminating while it is not, and otherwise over one that is older. The
//! *leader* is the first in that order among those that work. It takes new pods, sidecar pods and the CNI plugin.

use std::collections::BTreeMap;

use isthmus_wire::handover::{Generation, Holding, holding::Phase};

/// What this generation may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Role {
    /// It has its feed, knows the other generations, and has its proxy if it should have one.
    pub(crate) is_working: bool,
    pub(crate) has_proxy: bool,
    pub(crate) is_leader: bool,
    pub(crate) is_terminating: bool,
}

/// What the other generations have of one sandbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Others {
    pub(crate) holder: Option<Holder>,
    /// True if one of them has connections, but no listeners.
    pub(crate) has_retired: bool,
}

/// Another generation that has the listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) name: String,
    pub(crate) is_serving: bool,
    pub(crate) has_precedence: bool,
}

/// What a generation says about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Description {
    pub(crate) name: String,
    pub(crate) generation: Generation,
    /// Its pods by UID.
    pub(crate) holdings: BTreeMap<String, Holding>,
}

impl Description {
    /// Returns true if it has answered, and is not terminating.
    pub(crate) fn stays(&self) -> bool {
        self.generation.started_at > 0 && !self.generation.is_terminating
    }

    fn rank(&self) -> (bool, u64, &str) {
        (!self.generation.is_terminating, self.generation.started_at, &self.name)
    }

    fn serves(&self, holding: &Holding) -> bool {
        self.generation.is_working && holding.phase() == Phase::Serving
    }
}

/// This generation among the others.
#[derive(Debug, Default)]
pub(crate) struct Generations {
    /// It needs no holdings.
    pub(crate) own: Description,
    pub(crate) peers: Vec<Description>,
}

impl Generations {
    pub(crate) fn is_leader(&self) -> bool {
        let own = (self.own.generation.is_working, self.own.rank());
        self.peers.iter().all(|peer| (peer.generation.is_working, peer.rank()) < own)
    }

    pub(crate) fn others(&self, uid: &str, sandbox: u64) -> Others {
        let holdings = self.peers.iter().filter_map(|peer| Some((peer, peer.holdings.get(uid)?)));
        let of_sandbox = holdings.filter(|(_, holding)| holding.sandbox == sandbox);
        let (retired, live): (Vec<_>, Vec<_>) = of_sandbox.partition(|(_, holding)| holding.phase() == Phase::Retired);
        let best = live.into_iter().max_by_key(|&(peer, holding)| (peer.serves(holding), peer.rank()));
        let holder = best.map(|(peer, holding)| Holder {
            name: peer.name.clone(),
            is_serving: peer.serves(holding),
            has_precedence: peer.rank() > self.own.rank(),
        });
        Others { holder, has_retired: !retired.is_empty() }
    }

    /// Returns the UIDs of the pods that this generation should take over. A pod that nobody can serve is not among them,
    /// or it would stop every rollout.
    pub(crate) fn inheritance(&self) -> impl Iterator<Item = &str> {
        let predecessors = self.peers.iter().filter(|peer| peer.rank() < self.own.rank());
        let served = predecessors.flat_map(|peer| peer.holdings.values().filter(|holding| peer.serves(holding)));
        served.map(|holding| holding.pod_uid.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generation(started_at: u64, phase: Phase) -> Description {
        let holding = Holding { pod_uid: "a".into(), sandbox: 7, phase: phase.into() };
        Description {
            name: format!("g{started_at}"),
            generation: Generation { started_at, is_working: true, ..Generation::default() },
            holdings: [("a".to_owned(), holding)].into(),
        }
    }

    #[test]
    fn the_newest_generation_leads_unless_it_terminates_or_does_not_work() {
        let old = generation(1, Phase::Serving);
        let leaders = |new: &Description| {
            [(&old, new), (new, &old)]
                .map(|(own, peer)| Generations { own: own.clone(), peers: vec![peer.clone()] }.is_leader())
        };
        let mut new = generation(2, Phase::Retired);
        assert_eq!(leaders(&new), [false, true]);
        new.generation.is_working = false;
        assert_eq!(leaders(&new), [true, false]);
        new.generation.is_working = true;
        new.generation.is_terminating = true;
        assert_eq!(leaders(&new), [true, false]);
    }

    #[test]
    fn the_holder_of_a_sandbox_is_the_generation_that_serves_it() {
        let peers = vec![generation(1, Phase::Retired), generation(2, Phase::Serving), generation(4, Phase::Listening)];
        let generations = Generations { own: generation(3, Phase::Retired), peers };
        let holder = Holder { name: "g2".into(), is_serving: true, has_precedence: false };
        assert_eq!(generations.others("a", 7), Others { holder: Some(holder), has_retired: true });
        assert_eq!(generations.others("a", 8), Others::default());
        assert_eq!(Vec::from_iter(generations.inheritance()), ["a"]);
    }
}
