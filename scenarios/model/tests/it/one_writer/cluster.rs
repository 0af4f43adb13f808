//! One cluster: the real arbiter and the real gate of its server's proxy, with a disk and the statements of the others.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_mesh::{
    failover_policy::{SingleActive, SwitchMode},
    model::ClusterHealth,
    single_active::{Access, Arbiter, Facts, Gate, Member, Memory},
    statement::single_active::{Decision, Record, Report},
};

use crate::{CLUSTERS, EAST, name};

const PROXY: &str = "db-0";
/// The random numbers of the clusters begin here, above all terms and times.
pub(super) const FIRST_NONCE: u64 = 1 << 56;

/// A rule of release 0.4.0, which the model checker must find to be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Fault {
    /// A cluster that has no record makes one from its policy, and the greatest record wins.
    PolicyWritesRecord,
    /// Of two forced switchovers, that with more steps wins.
    GreatestRecordWins,
    /// A record is dropped when its policy and its Service are gone.
    RecordEndsWithPolicy,
    /// A cluster opens after it has waited for the others.
    SilenceIsConsent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Power {
    Running,
    /// Control is stopped, and the proxy runs on.
    Paused,
    Down,
}

/// What a cluster publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Card {
    report: Option<Arc<Report>>,
    consents: BTreeSet<u64>,
    policy: Option<usize>,
    has_service: bool,
    is_ready: bool,
}

/// What outlives a restart, and what a backup has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    pub(super) memory: Option<Memory>,
    /// The members as this cluster knows them, itself included. Empty outside any mesh.
    pub(super) members: BTreeSet<usize>,
    pub(super) operator: usize,
    pub(super) cards: [Option<Arc<Card>>; 3],
    /// The `initialCluster` of a policy that it has inherited.
    pub(super) inherited: Option<usize>,
}

/// What all clusters of one exploration have in common.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    pub(super) fault: Option<Fault>,
    pub(super) has_manager: bool,
    pub(super) unix_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    pub(super) index: usize,
    pub(super) power: Power,
    pub(super) arbiter: Arbiter,
    /// `None`: the proxy has no fence, and accepts everything.
    pub(super) gate: Option<Gate>,
    pub(super) disk: Disk,
    /// The disk at each earlier record.
    pub(super) backups: Vec<Arc<Disk>>,
    pub(super) card: Arc<Card>,
    /// The `initialCluster` in its manifests, and that of its applied policy.
    pub(super) manifest: usize,
    pub(super) policy: Option<usize>,
    pub(super) has_service: bool,
    pub(super) is_ready: bool,
    pub(super) is_cut: bool,
    pub(super) is_expelled: bool,
    pub(super) is_settled: bool,
    pub(super) health: [ClusterHealth; 3],
    /// The source of the random numbers of control and of the proxy.
    seed: u64,
}

impl Cluster {
    pub(super) fn new(index: usize) -> Self {
        let seed = FIRST_NONCE + ((index as u64) << 48);
        Self {
            index,
            power: Power::Running,
            arbiter: Arbiter::new(name(index), seed + 1),
            gate: Some(Gate::default()),
            disk: Disk { members: CLUSTERS.into(), ..Disk::default() },
            backups: vec![],
            card: Arc::default(),
            manifest: EAST,
            policy: Some(EAST),
            has_service: true,
            is_ready: true,
            is_cut: false,
            is_expelled: false,
            is_settled: true,
            health: [ClusterHealth::Healthy; 3],
            seed,
        }
    }

    pub(super) fn restart_control(&mut self) {
        self.arbiter = Arbiter::new(name(self.index), self.random());
        self.power = Power::Running;
        self.is_expelled = false;
        self.is_settled = false;
    }

    pub(super) fn restart_proxy(&mut self) {
        self.gate = Some(Gate::default());
    }

    /// Returns a new number, with room for an arbiter to count up from it.
    fn random(&mut self) -> u64 {
        self.seed += 1 << 16;
        self.seed + 1
    }

    /// Returns true if its proxy has a fence, and accepts connections.
    pub(super) fn is_open(&self) -> bool {
        self.gate.is_some_and(|gate| gate.access() == Access::Open)
    }

    /// Lets control and the proxy react to each other once.
    pub(super) fn react(&mut self, setting: Setting) {
        self.disk.memory.iter().for_each(|memory| self.arbiter.recall(memory));
        let mut facts = self.facts(setting);
        setting.fault.into_iter().for_each(|fault| self.commit(fault, &mut facts));
        self.arbiter.advance(&facts);
        self.gate = self.arbiter.fence(&facts).map(|fence| {
            let mut gate = self.gate.unwrap_or_else(|| Gate::of_new_policy(&fence, PROXY));
            // The gate keeps its ticket within a round. Drawing another one would keep the cluster from coming to rest.
            let current = gate.report(false).filter(|report| report.round == fence.round);
            let ticket = current.map_or_else(|| self.random(), |report| report.ticket);
            gate.follow(&fence, &name(self.index), ticket);
            gate
        });
        self.store();
        self.card = Arc::new(Card {
            report: self.arbiter.report(&facts).map(Arc::new),
            consents: self.arbiter.consents(&facts),
            policy: self.policy,
            has_service: self.has_service,
            is_ready: self.is_ready && self.has_service,
        });
    }

    fn store(&mut self) {
        let memory = self.arbiter.memory();
        let record = |memory: &Option<Memory>| memory.as_ref().map(|memory| memory.decision.record.clone());
        if record(&memory) != record(&self.disk.memory) {
            self.backups.push(Arc::new(self.disk.clone()));
        }
        self.disk.memory = memory;
    }

    /// Returns the `initialCluster` of the policy that its operator has published.
    pub(super) fn policy_of_operator(&self) -> Option<usize> {
        self.disk.cards[self.disk.operator].as_ref()?.policy
    }

    pub(super) fn facts(&self, setting: Setting) -> Facts {
        let mode = if setting.has_manager { SwitchMode::FollowReadiness } else { SwitchMode::Manual };
        let initial = self.policy.or(self.policy_of_operator()).or(self.disk.inherited);
        let mut facts = Facts::default();
        facts.is_in_mesh = !self.disk.members.is_empty();
        facts.may_decide = facts.is_in_mesh || self.is_settled;
        facts.is_settled = self.is_settled;
        facts.is_expelled = self.is_expelled;
        facts.is_voter = true;
        facts.has_gateway = true;
        facts.policy = initial.map(|initial| SingleActive { initial_cluster: name(initial), mode });
        facts.manager_fences = setting.has_manager && initial.is_some();
        facts.has_service = self.has_service;
        facts.is_ready = self.is_ready && self.has_service;
        facts.was_unfenced = self.gate.is_none() && self.card.has_service;
        facts.stored = self.disk.memory.as_ref().map(|memory| memory.decision.record.clone());
        facts.servers = [(PROXY.into(), vec![self.gate.and_then(|gate| gate.report(false))])].into();
        facts.unix_ms = setting.unix_ms;
        let others = self.disk.members.iter().filter(|other| **other != self.index);
        facts.members = others.map(|other| (name(*other), self.member(*other))).collect();
        facts
    }

    fn member(&self, other: usize) -> Member {
        let mut member = Member::default();
        member.health = self.health[other];
        member.is_operator = other == self.disk.operator;
        member.is_voter = true;
        if let Some(card) = &self.disk.cards[other] {
            member.is_known = true;
            member.has_service = card.has_service;
            member.is_ready = card.is_ready;
            member.report.clone_from(&card.report);
            member.consents.clone_from(&card.consents);
        }
        member
    }

    fn commit(&mut self, fault: Fault, facts: &mut Facts) {
        match fault {
            Fault::PolicyWritesRecord => {
                let proposed = facts.policy.as_ref().map(|policy| Record::initial(policy.initial_cluster.clone()));
                let heard = facts.members.values().filter_map(Member::decision).map(|decision| decision.record);
                let own = self.arbiter.decision().map(|decision| decision.record.clone());
                // All these records were in the first term, where the later name won.
                let latest = heard.chain(own.clone()).chain(proposed).map(|record| record.active).max();
                if let Some((own, latest)) = own.zip(latest).filter(|(own, latest)| own.active < *latest) {
                    let mut record = Record { active: latest, ..own };
                    record.term.step += 1;
                    self.arbiter.learn(&record.into());
                }
            }
            Fault::GreatestRecordWins => {
                for decision in facts.members.values().filter_map(Member::decision) {
                    self.arbiter.learn(&Decision::from(decision.record));
                }
            }
            Fault::RecordEndsWithPolicy if facts.policy.is_none() && !self.has_service => {
                self.arbiter = Arbiter::new(name(self.index), self.seed);
            }
            Fault::SilenceIsConsent if self.is_settled => {
                facts.is_expelled = false;
                let request = self.card.report.as_ref().and_then(|report| report.request.as_ref());
                for member in facts.members.values_mut().filter(|member| !member.is_heard()) {
                    member.consents.extend(request.map(|request| request.challenge));
                }
            }
            Fault::RecordEndsWithPolicy | Fault::SilenceIsConsent => {}
        }
    }
}
