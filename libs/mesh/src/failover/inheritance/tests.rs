//! Which policies of the same name replace an inherited policy. east administers at first, and has `shop/records`.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::{
    json_size::json_size,
    statement::{ClusterInfo, annex::Annex},
};

const EAST: usize = 0;
const WEST: usize = 1;
const EUROPE: usize = 2;

fn policy(namespace: &str, name: &str, spec: Value) -> PublishedPolicy {
    serde_json::from_value(json!({"namespace": namespace, "name": name, "createdMs": 1, "spec": spec})).unwrap()
}

fn residency() -> PublishedPolicy {
    policy("shop", "records", json!({"constraints": {"regions": ["eu"]}}))
}

fn tuning(after: &str) -> PublishedPolicy {
    policy("shop", "records", json!({"failback": {"after": after}}))
}

#[derive(Default)]
struct Mesh {
    policies: [Option<PublishedPolicy>; 3],
    inheritances: [Inheritance; 3],
    operator: usize,
}

impl Mesh {
    fn new() -> Self {
        let mut mesh = Self::default();
        mesh.apply(EAST, residency());
        mesh
    }

    fn statements_of(&self, cluster: usize) -> ContentIndex {
        let mut contents = ContentIndex::default();
        contents.insert(Arc::new(Content::ClusterInfo(ClusterInfo::default())));
        if let Some(policy) = &self.policies[cluster] {
            contents.insert(Arc::new(Content::FailoverPolicy(policy.clone().into())));
        }
        let mut annex = Annex::default();
        annex.inherited = self.inheritances[cluster].inherited().to_vec();
        contents.set_annex(Some(annex));
        contents
    }

    /// Restarts a cluster, and lets it learn all statements. Returns true if any policy gives it the constraint then.
    fn learn(&mut self, cluster: usize) -> bool {
        let names: [ClusterName; 3] = ["east", "west", "europe"].map(|name| name.parse().unwrap());
        let statements = [EAST, WEST, EUROPE].map(|other| self.statements_of(other));
        let mut mesh = Administration::default();
        for other in [EAST, WEST, EUROPE].into_iter().filter(|other| *other != cluster) {
            mesh.keys.insert(&names[other], b"key");
            mesh.statements.insert(&names[other], &statements[other]);
            mesh.operators.extend((other == self.operator).then_some((&names[other], Some(&statements[other]))));
        }
        mesh.own_policies = self.policies[cluster].iter().collect();
        mesh.is_only_administered = cluster != self.operator;
        let inheritance = &mut self.inheritances[cluster];
        let stored = serde_json::to_string(&std::mem::take(inheritance)).unwrap();
        inheritance.recall(&serde_json::from_str(&stored).unwrap());
        let inherited = inheritance.update(&mesh);
        let written = self.policies[cluster].iter().chain(&self.policies[self.operator]);
        written.chain(inherited.iter().map(|one| &one.policy)).any(|policy| policy.spec.has_promises())
    }

    /// Returns which clusters have the constraint. Europe learns first, so it cannot rely on what the operator passes on.
    fn settle(&mut self) -> [bool; 3] {
        let first = [EUROPE, WEST, EAST].map(|cluster| self.learn(cluster));
        let last = [EAST, WEST, EUROPE].map(|cluster| self.learn(cluster));
        assert!(last != [true; 3] || first == [true; 3], "the constraint was lost for a moment");
        last
    }

    fn apply(&mut self, cluster: usize, policy: PublishedPolicy) -> [bool; 3] {
        self.policies[cluster] = Some(policy);
        self.settle()
    }

    fn delete(&mut self, cluster: usize) -> [bool; 3] {
        self.policies[cluster] = None;
        self.settle()
    }

    fn hand_over(&mut self, cluster: usize) -> [bool; 3] {
        self.operator = cluster;
        self.settle()
    }
}

#[test]
fn a_policy_of_a_cluster_that_does_not_administer_replaces_nothing() {
    let mut mesh = Mesh::new();
    mesh.apply(EUROPE, tuning("10s"));
    assert_eq!(mesh.hand_over(WEST), [true; 3]);
    mesh.delete(EUROPE);
    assert_eq!(mesh.apply(EUROPE, tuning("20s")), [true; 3]);
    assert_eq!(mesh.apply(EAST, tuning("10s")), [true; 3], "the former operator has no say either");
    assert_eq!(mesh.hand_over(EUROPE), [true; 3]);
}

#[test]
fn a_policy_that_the_new_operator_had_before_replaces_nothing_until_it_is_applied_anew() {
    let mut mesh = Mesh::new();
    mesh.apply(WEST, tuning("10s"));
    assert_eq!(mesh.hand_over(WEST), [true; 3]);
    assert_eq!(mesh.apply(WEST, tuning("20s")), [true; 3]);
    mesh.inheritances[EUROPE] = Inheritance::default();
    assert_eq!(mesh.delete(EAST), [true; 3], "a cluster that joins later learns it from the operator");
    assert_eq!(mesh.delete(WEST), [true; 3]);
    assert_eq!(mesh.apply(WEST, tuning("20s")), [false; 3]);
}

#[test]
fn a_namesake_does_not_replace_a_policy_that_is_restored() {
    let mut mesh = Mesh::new();
    mesh.apply(WEST, tuning("10s"));
    mesh.hand_over(WEST);
    let passed_on = std::mem::take(&mut mesh.inheritances[WEST]).inherited;
    internal::restore(&mut mesh.inheritances[WEST], passed_on, &[&tuning("10s")]);
    assert_eq!(mesh.settle(), [true; 3]);
    mesh.delete(WEST);
    assert!(!mesh.apply(WEST, tuning("10s"))[WEST], "it can still be replaced");
}

#[test]
fn a_copy_that_the_new_operator_had_before_takes_over() {
    let mut mesh = Mesh::new();
    mesh.apply(WEST, residency());
    assert_eq!(mesh.hand_over(WEST), [true; 3]);
    mesh.delete(EAST);
    assert_eq!(mesh.delete(WEST), [false; 3]);
}

#[test]
fn the_policies_of_the_operators_are_known_without_their_statements() {
    let policies = Vec::from_iter(Mesh::new().inheritances[WEST].all().into_iter().map(|one| one.policy));
    assert_eq!(policies, [residency()]);
}

#[test]
fn a_full_store_leaves_out_the_policies_of_the_largest_namespace() {
    let east = "east".parse().unwrap();
    let many = (0..100).map(|number| policy("blogs", &format!("p{number}"), json!({})));
    let inherited = many.chain([residency()]).map(|policy| InheritedPolicy::new(&east, &policy, None)).collect();
    let mut inheritance = Inheritance { inherited, ..Inheritance::default() };
    assert_eq!(inheritance.truncate(4000), ["blogs".to_owned()].into());
    assert!(json_size(&inheritance) < 4200);
    assert_eq!(inheritance.inherited().last().unwrap().policy, residency());
}
