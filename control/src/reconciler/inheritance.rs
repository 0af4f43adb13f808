//! Keeps the policies with promises of a cluster that no longer administers ([`isthmus_mesh::failover::inheritance`]).

use std::sync::Arc;

use isthmus_mesh::{
    failover::inheritance::{Administration, Inheritance},
    name::ClusterName,
    statement::{Content, annex::InheritedPolicy},
};

use super::{Reconciler, compiler::Compiled, unix_ms};
use crate::{
    api::{Event, FailoverRow},
    durable::{Durable, Response, Store},
};

/// The most bytes of inherited policies that an operator publishes. They share one extension with its reports.
const MAX_PUBLISHED_BYTES: usize = 256 << 10;

impl Durable for Inheritance {
    const FILE: &str = "inherited-policies.json";
    const CONFIG_MAP: &str = "isthmus-inherited-policies";
    const VERSION: u32 = 1;

    /// Each replica follows the mesh itself, so the stored value has nothing to add.
    fn keep_later(&mut self, _: &Self) {}
}

#[derive(Debug, Default)]
pub(super) struct InheritedPolicies {
    pub(super) store: Store<Inheritance>,
    inheritance: Inheritance,
    /// Those that the compiler has got.
    in_force: Arc<[InheritedPolicy]>,
}

impl Reconciler {
    pub(crate) fn inheritance(&self) -> &Store<Inheritance> {
        &self.inherited.store
    }

    pub(crate) fn receive_inheritance(&mut self, response: Response<Inheritance>) {
        if let Err(error) = &response.value
            && self.inherited.store.error().is_none()
        {
            tracing::error!(
                error,
                "the policies of the operators are not stored, so a restart may lose inherited policies"
            );
        }
        if self.inherited.store.last().is_none() {
            response.value.iter().for_each(|stored| self.inherited.inheritance.recall(stored));
            self.schedule_compile();
        }
        self.inherited.store.receive(response);
        self.inherited.store.request(Some(self.inherited.inheritance.clone()));
    }

    /// Follows the operators and their policies. Returns true if `compiled` was made with other inherited policies.
    pub(super) fn inherit_policies(&mut self, compiled: &Compiled) -> bool {
        let is_leading = self.ensure_active().is_ok();
        self.inherited.store.set_leading(is_leading);
        let in_force = match self.remote_clusters.clone() {
            Some(remote) => {
                let operators = self.operators_under(compiled);
                let members = operators.iter().filter(|name| remote.memberships.contains_key(*name));
                let own =
                    compiled.contents.with_prefix("failover-policy/").filter_map(|(_, content)| match &**content {
                        Content::FailoverPolicy(policy) => Some(policy.as_ref()),
                        _ => None,
                    });
                let mut mesh = Administration::default();
                mesh.keys = remote.memberships.iter().map(|(name, member)| (name, member.key.as_slice())).collect();
                mesh.operators = members.map(|name| (name, remote.contents.get(name).map(AsRef::as_ref))).collect();
                mesh.declares_operators = compiled.contents.get("operators").is_some();
                mesh.own_policies = own.collect();
                self.inherited.inheritance.update(&mesh)
            }
            // That the members are not known yet does not mean that any has left.
            None => self.inherited.inheritance.inherited().to_vec(),
        };
        self.inherited.store.request(Some(self.inherited.inheritance.clone()));
        if *self.inherited.in_force == *in_force {
            return false;
        }
        let previous = std::mem::replace(&mut self.inherited.in_force, in_force.into());
        // What the first compilation finds has been inherited by an earlier run.
        let has_compiled = !self.compiled.contents.is_empty();
        for new in self.inherited.in_force.iter().filter(|one| has_compiled && !previous.contains(one)) {
            tracing::info!(policy = new.policy.full_name(), cluster = %new.cluster, "an inherited policy is in force");
            self.failover.history.add(event(new));
        }
        self.compiler.inherit(Arc::clone(&self.inherited.in_force));
        true
    }

    /// Returns the inherited policies for the clusters that this cluster administers.
    pub(super) fn bequeathed_policies(&self) -> Vec<InheritedPolicy> {
        let inherited = self.inherited.inheritance.inherited();
        let Some(remote) = self.remote_clusters.as_ref().filter(|_| !inherited.is_empty()) else { return vec![] };
        let cluster = &self.settings.cluster;
        let is_administered = |other: &ClusterName| remote.operators_of(other).contains(cluster);
        if !remote.operators.contains(cluster) && !remote.memberships.keys().any(is_administered) {
            return vec![];
        }
        let mut size = 0;
        let fits = |policy: &&InheritedPolicy| {
            size += serde_json::to_vec(policy).map_or(0, |json| json.len());
            size <= MAX_PUBLISHED_BYTES
        };
        inherited.iter().take_while(fits).cloned().collect()
    }

    /// Says which of a service's policies are inherited.
    pub(super) fn note_inherited_policies(&self, row: &mut FailoverRow) {
        for InheritedPolicy { cluster, policy, .. } in self.inherited.in_force.iter() {
            let name = policy.full_name();
            if row.policies.contains(&format!("{name} of {cluster}")) {
                row.notes.push(format!("the policy {name} is inherited from {cluster}; {REPLACEMENT}"));
            }
        }
    }
}

const REPLACEMENT: &str = "to edit or end it, apply a policy of that name in an administering cluster";

fn event(inherited: &InheritedPolicy) -> Event {
    Event {
        at_ms: unix_ms(),
        kind: "cluster".into(),
        subject: inherited.cluster.to_string(),
        change: format!("its policy {} stays in force", inherited.policy.full_name()),
        reason: format!("it has constraints or singleActive; {REPLACEMENT}"),
        author: String::new(),
    }
}
