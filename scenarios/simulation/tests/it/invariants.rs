//! What must hold soon after all faults have ended.

use std::{collections::BTreeSet, time::Duration};

use isthmus_mesh::{name::ClusterName, statement::Content};
use isthmus_wire::federation::SignedStatement;

use crate::{
    cluster::SERVICES,
    mesh::{Mesh, Promise},
};

/// The time in which a mesh without faults has to converge, or to accept a command.
pub const PATIENCE: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// All members have sessions with each other, a quorum, and the same members, roots and statements.
    MembersAgree,
    /// Joins, operators, exports, operations and their ends are as they were acknowledged.
    NothingAcknowledgedIsLost,
    /// No member accepts the key of an ejected cluster, or has a session with that cluster.
    NothingEjectedReturns,
    /// No member stops by itself, and the commands of the manual succeed.
    SurvivorsGoOn,
}

#[derive(Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub reason: String,
}

pub type Outcome = Result<(), Violation>;

impl Invariant {
    fn require(self, holds: bool, reason: impl FnOnce() -> String) -> Outcome {
        if holds { Ok(()) } else { Err(Violation { invariant: self, reason: reason() }) }
    }
}

impl Mesh {
    /// Ends all faults, and waits until the invariants have held twice in a row.
    pub fn settle(&mut self) -> Outcome {
        self.heal();
        let deadline = self.now + PATIENCE;
        while let Err(violation) = self.check().and_then(|()| self.check()) {
            if self.now >= deadline {
                return Err(violation);
            }
        }
        for promise in self.promises.values_mut().filter(|promise| matches!(promise, Promise::CancelledBy(_))) {
            *promise = Promise::Ended;
        }
        Ok(())
    }

    fn check(&mut self) -> Outcome {
        self.run_ms(1000);
        Invariant::SurvivorsGoOn.require(self.stops.is_empty(), || self.stops.join("; "))?;
        self.check_ejections()?;
        for at in self.active() {
            self.check_agreement(at)?;
        }
        self.active().into_iter().try_for_each(|at| self.check_promises(at))
    }

    fn check_ejections(&self) -> Outcome {
        let members: Vec<_> = self.active().into_iter().filter_map(|at| self.clusters[at].open_member()).collect();
        let names = self.names(&self.active());
        for ejected in self.clusters.iter().filter(|cluster| cluster.is_ejected) {
            for member in &members {
                let has_key = member.store.federation_key(&ejected.name).as_ref() == Some(&ejected.key);
                let has_session = !names.contains(&ejected.name) && member.sessions.is_connected(&ejected.name);
                Invariant::NothingEjectedReturns
                    .require(!has_key && !has_session, || format!("{} accepts {}", member.cluster(), ejected.name))?;
            }
        }
        Ok(())
    }

    fn check_agreement(&mut self, at: usize) -> Outcome {
        let agree = Invariant::MembersAgree;
        let active = self.active();
        let status = self.status(at);
        let count = |list: &str| status[list].as_array().map_or(0, Vec::len);
        let is_whole = count("sessions") + 1 == active.len() && count("voters") + count("learners") == active.len();
        agree.require(status["quorum"] == true && is_whole && count("problems") == 0, || status.to_string())?;
        let member = self.clusters[at].open_member().unwrap();
        let first = self.clusters[active[0]].open_member().unwrap();
        let differ = |what: &str| format!("{} and {} differ in {what}", member.cluster(), first.cluster());
        agree.require(member.status().applied == first.status().applied, || differ("the log"))?;
        agree.require(member.store.members() == first.store.members(), || differ("the members"))?;
        agree.require(member.store.statements() == first.store.statements(), || differ("the statements"))?;
        for cluster in active.iter().map(|other| &self.clusters[*other]) {
            let roots = member.store.member(&cluster.name).map(|record| member.store.roots(&record));
            agree.require(roots == Some(vec![cluster.authority.root.to_vec()]), || {
                format!("{} has other roots of {} than the current one", member.cluster(), cluster.name)
            })?;
        }
        Ok(())
    }

    /// Returns true if the member of a cluster has the keys and the operators as they were acknowledged.
    pub fn knows_membership(&self, at: usize) -> bool {
        let Some(member) = self.clusters[at].open_member() else { return false };
        let known = member.store.members().into_iter().filter(|record| !record.ejected);
        let known: BTreeSet<_> = known.map(|record| (record.federation_key, record.operator)).collect();
        let expected = |other: usize| (self.clusters[other].key.clone(), self.operators.contains(&other));
        known == self.active().into_iter().map(expected).collect()
    }

    fn check_promises(&mut self, at: usize) -> Outcome {
        let kept = Invariant::NothingAcknowledgedIsLost;
        let in_force: BTreeSet<_> = self.operations(at).into_iter().map(|row| row.reason).collect();
        let name = &self.clusters[at].name;
        kept.require(self.knows_membership(at), || format!("{name} has other members or operators"))?;
        // Each control remembers operations that a restored federation still lacks, so the member is asked too.
        let statements = self.clusters[at].open_member().unwrap().store.statements();
        let stored: BTreeSet<_> = statements.iter().flat_map(operations_in_force).collect();
        for (operation, promise) in &self.promises {
            let is_promised = matches!(promise, Promise::InForce { .. });
            kept.require(
                in_force.contains(operation) == is_promised && stored.contains(operation) == is_promised,
                || format!("{operation} is {promise:?}, but {name} applies {in_force:?} and stores {stored:?}"),
            )?;
        }
        let known = self.clusters[at].control.as_ref().unwrap().exchange.remote_clusters();
        for cluster in self.others(&[at]).into_iter().map(|other| &self.clusters[other]) {
            let contents =
                known.contents.get(&cluster.name.parse::<ClusterName>().unwrap()).cloned().unwrap_or_default();
            let is_exported = |service: &&str| contents.get(&format!("export/shop/{service}")).is_some();
            let exports: BTreeSet<_> = SERVICES.into_iter().filter(is_exported).map(String::from).collect();
            kept.require(exports == cluster.exports, || format!("{name} has {exports:?} of {}", cluster.name))?;
        }
        Ok(())
    }
}

/// Returns the reasons of the operations in a statement that have not ended.
fn operations_in_force(statement: &SignedStatement) -> Vec<String> {
    let mut content = Content::decode(&statement.content).unwrap();
    content.extend(&statement.extension).unwrap();
    content.operations().iter().filter(|one| one.ended.is_none()).map(|one| one.reason.clone()).collect()
}
