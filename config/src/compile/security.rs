//! Compiles the objects of `security.istio.io` into one resource for the mesh and one for each namespace that has any.
//!
//! A scope is the mesh (`None`) or a namespace. Its resource is built again only if its policies, their targets or the
//! settings changed.

pub mod authorization;
mod coverage;
mod mesh_resource;
mod peers;
mod policies;
mod targets;

use std::{collections::BTreeMap, sync::Arc};

use isthmus_core::{
    model::{
        Resource,
        ingress::GatewayNames,
        security::{Security, Settings},
    },
    telemetry::MeshConfig,
};

pub(super) use self::targets::Lookup;
use self::{coverage::Coverage, mesh_resource::Part, targets::Resolved};
use super::{
    Finding,
    inputs::{local_objects::NamespacePolicies, root_namespaces::RootNamespaces},
    routing::precedence::precedence,
    shared_sources::Outdated,
};

/// The last compilation of all scopes.
#[derive(Clone, Debug, Default)]
pub(super) struct Scopes {
    settings: Settings,
    /// The mesh comes first.
    scopes: BTreeMap<Option<String>, Scope>,
    /// Says that the policies for the shared ingress are too large.
    overflow: Option<Finding>,
}

#[derive(Clone, Debug, Default)]
struct Scope {
    sources: Vec<Arc<NamespacePolicies>>,
    /// In the order of their precedence.
    policies: Vec<Resolved>,
    /// Its part of the resource of the mesh. A namespace has one if its policies are for the shared ingress.
    for_mesh: Security,
    findings: Vec<Finding>,
    coverage: Coverage,
}

/// Resources by their keys. `None`: it is removed.
type Changes = Vec<(String, Option<Resource>)>;

impl Scopes {
    /// Returns the resources that may have changed.
    pub(super) fn update(&mut self, config: &MeshConfig, lookup: &Lookup<'_>, outdated: &Outdated<'_>) -> Changes {
        let has_new_settings = std::mem::replace(&mut self.settings, settings(config)) != self.settings;
        let names = GatewayNames::new(config.istio_gateway_names);
        let mut sources: BTreeMap<_, _> = self.scopes.keys().map(|scope| (scope.clone(), vec![])).collect();
        let roots = RootNamespaces::new(config);
        for (namespace, policies) in lookup.objects.policies() {
            let scope = (!roots.contains(namespace)).then(|| namespace.clone());
            sources.entry(scope).or_default().push(Arc::clone(policies));
        }
        let (mut changes, mut is_mesh_outdated) = (vec![], has_new_settings);
        for (name, sources) in sources {
            let scope = self.scopes.entry(name.clone()).or_default();
            if !scope.resolve(name.as_deref(), sources, &roots, lookup, outdated, names) && !has_new_settings {
                continue;
            }
            let output = policies::compile(name.as_deref(), &scope.policies, &self.settings);
            is_mesh_outdated |= scope.for_mesh != output.mesh;
            (scope.for_mesh, scope.findings) = (output.mesh, output.findings);
            changes.extend(name.is_some().then(|| change(name, output.own)));
        }
        self.scopes.retain(|_, scope| !scope.sources.is_empty());
        if is_mesh_outdated {
            let (mesh, overflow) = mesh_resource::join(&self.settings, self.parts());
            self.overflow = overflow;
            changes.push(change(None, mesh));
        }
        changes
    }

    fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let scopes = self.scopes.iter();
        scopes.map(|(name, scope)| Part {
            is_root: name.is_none(),
            content: &scope.for_mesh,
            policies: &scope.policies,
        })
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.scopes
            .values()
            .flat_map(|scope| scope.findings.iter().chain(scope.coverage.findings()))
            .chain(&self.overflow)
    }
}

impl Scope {
    /// Brings the policies, their targets and their coverage up to date. Returns true if a policy or a target changed.
    fn resolve(
        &mut self,
        name: Option<&str>,
        sources: Vec<Arc<NamespacePolicies>>,
        roots: &RootNamespaces,
        lookup: &Lookup<'_>,
        outdated: &Outdated<'_>,
        gateway_names: GatewayNames,
    ) -> bool {
        let resolve = |located: &_| Resolved::new(located, name.is_none(), lookup);
        let mut is_changed = sources.iter().map(Arc::as_ptr).ne(self.sources.iter().map(Arc::as_ptr));
        if is_changed {
            let mut objects: Vec<_> = sources.iter().flat_map(|policies| policies.values()).collect();
            objects.sort_by_key(|located| (roots.rank(located.namespace()), precedence(located)));
            self.policies = objects.into_iter().map(resolve).collect();
            self.sources = sources;
        } else if outdated.objects || outdated.workloads.any(name, |_| true) {
            // The named target ports of a Service have the numbers that its pods give them.
            let has_new_pods = |policy: &Resolved| outdated.workloads.any(name, |workload| policy.selects(workload));
            let is_outdated = |policy: &Resolved| policy.has_references && (outdated.objects || has_new_pods(policy));
            for policy in self.policies.iter_mut().filter(|policy| is_outdated(policy)) {
                let current = resolve(&policy.located);
                is_changed |= std::mem::replace(policy, current) != *policy;
            }
        }
        if is_changed {
            self.coverage = Coverage::default();
        }
        self.coverage.update(name, &self.policies, lookup.workloads, outdated.workloads, gateway_names);
        is_changed
    }
}

fn settings(config: &MeshConfig) -> Settings {
    Settings {
        normalization: config.path_normalization.normalization,
        trust_domain_aliases: config.trust_domain.iter().chain(&config.trust_domain_aliases).cloned().collect(),
        authorizers: config.authorizers(),
        jwks_proxy: config.jwks_proxy.clone(),
    }
}

fn change(namespace: Option<String>, content: Security) -> (String, Option<Resource>) {
    let (key, exists) = (Security::key(namespace.as_deref()), content != Security::default());
    (key, exists.then(|| Resource::Security(Box::new(Security { namespace, ..content }))))
}
