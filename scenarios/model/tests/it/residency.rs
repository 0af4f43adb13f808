//! The promises of a policy hold in every member, whatever happens to other policies and to the administering clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
    sync::Arc,
};

use isthmus_mesh::{
    failover::{
        inheritance::{Administration, Inheritance},
        precedence::{self, Candidate},
    },
    failover_policy::PublishedPolicy,
    statement::{
        ClusterInfo, Content,
        annex::{Annex, InheritedPolicy},
        content_index::ContentIndex,
    },
};
use serde_json::json;
use stateright::{Model, Property};

use crate::{CLUSTERS, EAST, EUROPE, WEST, extra_steps, name, violation};

const BUDGET: u8 = 3;

/// A rule of release 0.4.0, which the model checker must find to be wrong.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    OnlyFirstPolicyCounts,
    PolicyEndsWithItsCluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Policy {
    /// It has the constraints and `singleActive`.
    Promise,
    /// What can be read of the same policy with a mistake in another field.
    Mistyped,
    /// It selects the same service, and sets only `whenFull`.
    Tuning,
}

impl Policy {
    fn published(self) -> PublishedPolicy {
        let promise = json!({
            "services": { "names": ["db"] }, "constraints": { "regions": ["eu"] }, "singleActive": { "initialCluster": "west" },
        });
        let policy = match self {
            Self::Promise => json!({ "name": "promise", "createdMs": 2, "spec": promise }),
            Self::Mistyped => json!({ "name": "promise", "createdMs": 2, "spec": promise, "partial": true }),
            Self::Tuning => {
                json!({ "name": "tuning", "createdMs": 1, "spec": { "services": { "names": ["db"] }, "whenFull": "Fail" } })
            }
        };
        let mut fields = policy.as_object().unwrap().clone();
        fields.insert("namespace".into(), "shop".into());
        serde_json::from_value(fields.into()).unwrap()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// A cluster gets the latest membership and statements.
    Learn(usize),
    Apply(usize, Policy),
    DeleteTuning(usize),
    MakeOperator(usize),
    Eject(usize),
    /// A cluster is built anew without any policy, and joins under its name.
    Rebuild(usize),
    Restart(usize),
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Cluster {
    key: [u8; 1],
    policies: BTreeSet<Policy>,
    inheritance: Inheritance,
    /// False from its join until it has learnt anything.
    is_informed: bool,
    keeps_promises: bool,
}

#[derive(Clone, Debug, PartialEq)]
struct Mesh {
    members: BTreeMap<usize, Cluster>,
    operator: usize,
    budget: u8,
}

impl Hash for Mesh {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // Policies have floating-point numbers, and so no hash.
        format!("{self:?}").hash(hasher);
    }
}

impl Mesh {
    fn statements_of(&self, index: usize) -> ContentIndex {
        let cluster = &self.members[&index];
        let mut contents = ContentIndex::default();
        contents.insert(Arc::new(Content::ClusterInfo(ClusterInfo::default())));
        for policy in &cluster.policies {
            contents.insert(Arc::new(Content::FailoverPolicy(Box::new(policy.published()))));
        }
        let mut annex = Annex::default();
        annex.inherited = cluster.inheritance.inherited().to_vec();
        contents.set_annex(Some(annex));
        contents
    }

    fn learn(&mut self, index: usize, fault: Option<Fault>) {
        let names = CLUSTERS.map(name);
        let earlier = self.clone();
        let of_operator = earlier.statements_of(earlier.operator);
        let own: Vec<_> = earlier.members[&index].policies.iter().map(|policy| policy.published()).collect();
        let mut mesh = Administration::default();
        let others = earlier.members.iter().filter(|(other, _)| **other != index);
        mesh.keys = others.map(|(other, cluster)| (&names[*other], cluster.key.as_slice())).collect();
        mesh.operators.extend((earlier.operator != index).then_some((&names[earlier.operator], Some(&of_operator))));
        mesh.own_policies = own.iter().collect();
        let cluster = self.members.get_mut(&index).unwrap();
        let mut policies = cluster.inheritance.update(&mesh);
        policies.retain(|_| fault != Some(Fault::PolicyEndsWithItsCluster));
        for author in BTreeSet::from([index, earlier.operator]) {
            let published = earlier.members[&author].policies.iter().map(|policy| policy.published());
            policies.extend(published.map(|policy| InheritedPolicy::new(&names[author], &policy, None)));
        }
        let service = "shop/db".parse().unwrap();
        let labels = BTreeMap::new();
        let candidates = policies.iter().map(|one| Candidate { cluster: &one.cluster, policy: &one.policy });
        let mut ranked = precedence::by_precedence(&names[index], &service, &labels, candidates);
        if fault == Some(Fault::OnlyFirstPolicyCounts) {
            ranked.truncate(1);
        }
        let promises = precedence::promises(&names[index], &service, &labels, &ranked);
        cluster.keeps_promises = promises.constraints.regions == ["eu"] && promises.single_active.is_some();
        cluster.is_informed = true;
    }

    /// Returns true if the promises are known to the operator, which tells a new member of them.
    fn has_informed_operator(&self, fault: Option<Fault>) -> bool {
        let mut mesh = self.clone();
        mesh.learn(self.operator, fault);
        mesh == *self && self.members[&self.operator].keeps_promises
    }
}

struct Residency {
    fault: Option<Fault>,
    budget: u8,
}

impl Model for Residency {
    type State = Mesh;
    type Action = Step;

    fn init_states(&self) -> Vec<Mesh> {
        let members = CLUSTERS.into_iter().map(|index| (index, Cluster::default())).collect();
        let mut mesh = Mesh { members, operator: EAST, budget: self.budget };
        mesh.members.get_mut(&EAST).unwrap().policies.insert(Policy::Promise);
        CLUSTERS.into_iter().for_each(|index| mesh.learn(index, self.fault));
        vec![mesh]
    }

    fn actions(&self, mesh: &Mesh, steps: &mut Vec<Step>) {
        // A new member knows only what its operator has published so far.
        let may_join = mesh.has_informed_operator(self.fault);
        for (&index, cluster) in &mesh.members {
            steps.extend((cluster.is_informed || may_join).then_some(Step::Learn(index)));
            if mesh.budget > 0 && cluster.is_informed {
                steps.extend(
                    [Policy::Promise, Policy::Mistyped, Policy::Tuning].map(|policy| Step::Apply(index, policy)),
                );
                steps.extend([Step::DeleteTuning(index), Step::MakeOperator(index), Step::Restart(index)]);
                steps.extend([Step::Eject(index), Step::Rebuild(index)].into_iter().filter(|_| index != mesh.operator));
            }
        }
    }

    fn next_state(&self, mesh: &Mesh, step: Step) -> Option<Mesh> {
        let mut next = mesh.clone();
        next.budget -= u8::from(!matches!(step, Step::Learn(_)));
        match step {
            Step::Learn(index) => next.learn(index, self.fault),
            Step::Apply(index, policy) => {
                let policies = &mut next.members.get_mut(&index)?.policies;
                policies.retain(|other| *other == Policy::Tuning || policy == Policy::Tuning);
                policies.insert(policy);
                next.learn(index, self.fault);
            }
            Step::DeleteTuning(index) => next.members.get_mut(&index)?.policies.take(&Policy::Tuning).map(drop)?,
            Step::MakeOperator(index) => next.operator = index,
            Step::Eject(index) => drop(next.members.remove(&index)),
            Step::Rebuild(index) => {
                let cluster = next.members.get_mut(&index)?;
                *cluster = Cluster { key: [cluster.key[0] + 1], ..Cluster::default() };
            }
            Step::Restart(index) => {
                let inheritance = &mut next.members.get_mut(&index)?.inheritance;
                let stored = serde_json::to_string(&std::mem::take(inheritance)).unwrap();
                inheritance.recall(&serde_json::from_str(&stored).unwrap());
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("every member keeps the promises", |_, mesh: &Mesh| {
            mesh.members.values().all(|cluster| cluster.keeps_promises || !cluster.is_informed)
        })]
    }
}

#[test]
fn promises_outlive_other_policies_mistakes_and_their_cluster() {
    assert_eq!(violation(Residency { fault: None, budget: BUDGET + extra_steps() }), None);
}

#[test]
fn a_new_member_keeps_an_inherited_promise_if_it_misses_the_return_of_its_author() {
    use Step::*;
    let model = Residency { fault: None, budget: u8::MAX };
    let joining = [MakeOperator(WEST), Learn(WEST), Rebuild(EUROPE), Learn(EUROPE)];
    let steps = joining.into_iter().chain([MakeOperator(EAST), Learn(WEST), MakeOperator(WEST), Learn(EUROPE)]);
    let mesh = steps.fold(model.init_states().remove(0), |mesh, step| model.next_state(&mesh, step).unwrap());
    assert!(mesh.members[&EUROPE].keeps_promises);
}

#[test]
fn the_faults_of_the_last_release_are_found() {
    for fault in [Fault::OnlyFirstPolicyCounts, Fault::PolicyEndsWithItsCluster] {
        assert!(violation(Residency { fault: Some(fault), budget: 1 }).is_some(), "{fault:?} is not found");
    }
}
