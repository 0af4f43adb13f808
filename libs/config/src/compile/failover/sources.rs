//! Reads the policies that may apply to the local cluster: its own, those of its operators, and inherited policies.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::is_same,
    failover::{operators, precedence::Candidate, tiers::properties},
    failover_policy::{FailoverPolicy, PublishedPolicy},
    name::ClusterName,
    statement::{Content, annex::InheritedPolicy},
};

use crate::{
    compile::{
        Inputs,
        inputs::{local_objects::LocalObjects, located::Located},
        statements,
    },
    resource::{Body, Object, manager_fences},
};

/// A policy with the cluster that wrote it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Written {
    pub(super) cluster: ClusterName,
    pub(super) policy: Arc<PublishedPolicy>,
    /// Its specification alone, as services share it.
    pub(super) spec: Arc<FailoverPolicy>,
    /// True if it says that the database's manager fences an old primary.
    pub(super) manager_fences: bool,
    pub(super) is_inherited: bool,
}

impl Written {
    fn new(cluster: &ClusterName, policy: PublishedPolicy, manager_fences: bool) -> Self {
        let spec = Arc::new(policy.spec.clone());
        Self { cluster: cluster.clone(), policy: Arc::new(policy), spec, manager_fences, is_inherited: false }
    }

    /// Reads the policy of another cluster. If it is invalid here, as that of another release may be, only its promises apply.
    fn of_remote(cluster: &ClusterName, policy: &PublishedPolicy, manager_fences: bool) -> Option<Self> {
        if policy.spec.validation_errors(&policy.namespace).is_empty() {
            return Some(Self::new(cluster, policy.clone(), manager_fences));
        }
        let FailoverPolicy { services, constraints, single_active, .. } = policy.spec.clone();
        let single_active = single_active.filter(|_| !services.names.is_empty());
        let spec = FailoverPolicy { services, constraints, single_active, ..FailoverPolicy::default() };
        spec.has_promises()
            .then(|| Self::new(cluster, PublishedPolicy { spec, partial: true, ..policy.clone() }, false))
    }

    pub(super) fn candidate(&self) -> Candidate<'_> {
        Candidate { cluster: &self.cluster, policy: &self.policy }
    }
}

/// Where policies were read from. Equal sources give equal policies.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Sources {
    /// The local policies, each with the time of its creation in Unix milliseconds.
    local: Vec<(Shared<Object>, u64)>,
    /// Those of the operators of this cluster.
    remote: Vec<(ClusterName, Shared<Content>)>,
    /// The policies of each operator which say that the database's manager fences an old primary.
    fencing: BTreeMap<ClusterName, BTreeSet<String>>,
    inherited: Arc<[InheritedPolicy]>,
    /// The properties of the local cluster, including name and region.
    pub(super) properties: Arc<BTreeMap<String, String>>,
}

/// A shared value that is compared by pointer first.
#[derive(Clone, Debug)]
struct Shared<T>(Arc<T>);

impl<T: PartialEq> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        is_same(&self.0, &other.0)
    }
}

impl Sources {
    pub(super) fn new(inputs: &Inputs<'_>, objects: &LocalObjects, inherited: &Arc<[InheritedPolicy]>) -> Self {
        let cluster = &inputs.local_cluster.cluster;
        let policies = objects.shared().filter(|located| matches!(located.object.body, Body::FailoverPolicy(_)));
        let with_creation_time = |located: &Located| {
            let metadata = &located.object.metadata;
            let first_seen = || inputs.first_seen_ms.get(&format!("{}/{}", metadata.namespace, metadata.name)).copied();
            let created_ms = metadata.created_ms.or_else(first_seen).unwrap_or_default();
            (Shared(Arc::clone(&located.object)), created_ms)
        };
        let declared = statements::operators(inputs, objects);
        let operators = operators::effective(cluster, declared.as_deref(), inputs.operators);
        let remote = inputs.remote_clusters.iter().filter(|(name, _)| operators.contains(name));
        let fencing = remote.clone().filter_map(|(name, other)| {
            let policies = &other.contents.annex()?.fencing_policies;
            (!policies.is_empty()).then(|| (name.clone(), policies.clone()))
        });
        let remote = remote.flat_map(|(name, other)| {
            let policies = other.contents.others().filter(|one| matches!(one.as_ref(), Content::FailoverPolicy(_)));
            policies.map(|content| (name.clone(), Shared(Arc::clone(content))))
        });
        let declared = statements::properties(inputs, objects);
        Self {
            local: policies.map(with_creation_time).collect(),
            remote: remote.collect(),
            fencing: fencing.collect(),
            inherited: Arc::clone(inherited),
            properties: properties(cluster, &inputs.local_cluster.region, &declared),
        }
    }

    /// Returns all policies. The local ones have been validated.
    pub(super) fn read(&self, local_cluster: &ClusterName) -> Vec<Written> {
        let local = self.local.iter().filter_map(|(Shared(object), created_ms)| {
            let Body::FailoverPolicy(spec) = &object.body else { return None };
            let policy = PublishedPolicy {
                namespace: object.metadata.namespace.clone(),
                name: object.metadata.name.clone(),
                created_ms: *created_ms,
                spec: spec.as_ref().clone(),
                partial: object.source.is_partial,
            };
            Some(Written::new(local_cluster, policy, manager_fences::is_set(&object.metadata)))
        });
        let remote = self.remote.iter().filter_map(|(cluster, Shared(content))| {
            let Content::FailoverPolicy(policy) = content.as_ref() else { return None };
            let manager_fences = self.fencing.get(cluster).is_some_and(|names| names.contains(&policy.full_name()));
            Written::of_remote(cluster, policy, manager_fences)
        });
        let inherited = self.inherited.iter().filter_map(|one| {
            Some(Written { is_inherited: true, ..Written::of_remote(&one.cluster, &one.policy, one.manager_fences)? })
        });
        local.chain(remote).chain(inherited).collect()
    }
}
