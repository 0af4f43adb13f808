//! Compiles the objects of `security.istio.io` into one resource for the mesh and one for each namespace that has any.
//!
//! A scope is the mesh (`None`) or a namespace. Its resource is built again only if its policies, their targets or the
//! settings changed.

mod coverage;
mod mesh_resource;
mod older_ingress;
mod peers;
mod policies;
mod scoped;
mod targets;
mod waypoint_plan;
mod waypoint_stage;

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    json_size::json_size,
    model::{
        Resource,
        ingress::OwnGateways,
        security::{Security, Settings},
    },
    name::SYSTEM_NAMESPACE,
    telemetry::MeshConfig,
};

pub(crate) use self::mesh_resource::SHARED_LIMIT_FIELD;
pub(super) use self::targets::Lookup;
use self::{
    coverage::Coverage,
    mesh_resource::Part,
    older_ingress::OlderForms,
    targets::Resolved,
    waypoint_plan::{Accounts, Bound},
};
pub use super::authorization;
use super::{
    Finding, gateway_scope,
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
    /// Says whose policies for the shared ingress are too large.
    overflow: Vec<Finding>,
    /// The version of the waypoints that the plans were made from.
    waypoints_version: u64,
    /// The service accounts of the ingresses, if there is any waypoint.
    ingresses: Accounts,
}

#[derive(Clone, Debug, Default)]
struct Scope {
    sources: Vec<Arc<NamespacePolicies>>,
    /// In the order of their precedence.
    policies: Vec<Resolved>,
    /// Its workloads that are behind a waypoint.
    plan: Vec<Bound>,
    /// Says which of them cannot enforce its policies.
    unprotected: Vec<Finding>,
    /// Its part of the resource of the mesh. A namespace has one if its policies are for the shared ingress.
    for_mesh: Security,
    /// The size of that part in JSON. The part of the root namespaces has a limit of its own, and is not measured.
    for_mesh_bytes: usize,
    /// What an ingress before 0.6.0 applies in place of that part.
    older: OlderForms,
    findings: Vec<Finding>,
    coverage: Coverage,
}

/// Resources by their keys. `None`: it is removed.
type Changes = Vec<(String, Option<Resource>)>;

impl Scopes {
    /// Returns the resources that may have changed.
    pub(super) fn update(&mut self, config: &MeshConfig, lookup: &Lookup<'_>, outdated: &Outdated<'_>) -> Changes {
        let has_new_settings = std::mem::replace(&mut self.settings, settings(config)) != self.settings;
        let gateways = &OwnGateways::new(config);
        let mut sources: BTreeMap<_, _> = self.scopes.keys().map(|scope| (scope.clone(), vec![])).collect();
        let roots = RootNamespaces::new(config);
        for (namespace, policies) in lookup.objects.policies() {
            let scope = (!roots.contains(namespace)).then(|| namespace.clone());
            sources.entry(scope).or_default().push(Arc::clone(policies));
        }
        let has_new_waypoints =
            std::mem::replace(&mut self.waypoints_version, lookup.waypoints.version()) != self.waypoints_version;
        for namespace in waypoint_plan::namespaces(lookup) {
            if has_new_waypoints || outdated.workloads.is_any_in(namespace) {
                sources.entry(Some(namespace.to_owned())).or_default();
            }
        }
        // Besides its plan, a namespace with waypoints depends on the ingresses.
        let are_plans_outdated = self.update_ingresses(lookup, gateways);
        // A guard that closes all ingresses finds their labels in the Gateways, and one at the shared ingress its hosts.
        let has_new_gateways = outdated.named.changed.keys().any(|id| gateway_scope::KINDS.contains(&id.kind));
        let outdated = &Outdated { objects: outdated.objects || has_new_gateways, ..*outdated };
        let mut changes = vec![];
        let mut is_mesh_outdated = has_new_settings;
        for (name, sources) in sources {
            let mut scope = self.scopes.remove(&name).unwrap_or_default();
            let mut is_changed = scope.resolve(name.as_deref(), sources, &roots, lookup, outdated, gateways);
            if let Some(namespace) = name.as_deref().filter(|it| has_new_waypoints || outdated.workloads.is_any_in(it))
            {
                is_changed |= std::mem::replace(&mut scope.plan, waypoint_plan::plan(namespace, lookup)) != scope.plan;
                scope.unprotected = waypoint_plan::unprotected(namespace, &scope.plan, lookup);
            }
            if is_changed || has_new_settings || are_plans_outdated && !scope.plan.is_empty() {
                let mut output = policies::compile(name.as_deref(), &scope.policies, &self.settings);
                if let Some(namespace) = &name {
                    scope.for_mesh_bytes = json_size(&output.mesh);
                    let own = &mut output.own;
                    output.findings.extend(waypoint_stage::add(namespace, &scope.plan, &self.ingresses, own));
                    changes.push(change(name.clone(), output.own));
                }
                // The join also reads which ALLOW policies select the ingress, and for which visitors.
                let may_select_ingress =
                    name.as_deref() == Some(SYSTEM_NAMESPACE) || output.mesh != Security::default();
                is_mesh_outdated |= may_select_ingress || scope.for_mesh != output.mesh;
                scope.for_mesh = output.mesh;
                scope.older = output.older;
                scope.findings = output.findings;
            }
            if !scope.sources.is_empty() || !scope.plan.is_empty() {
                self.scopes.insert(name, scope);
            }
        }
        if is_mesh_outdated {
            let (mesh, overflow) = mesh_resource::join(&self.settings, &Vec::from_iter(self.parts()), gateways);
            self.overflow = overflow;
            changes.push(change(None, mesh));
        }
        changes
    }

    /// Returns true if the ingresses have changed.
    fn update_ingresses(&mut self, lookup: &Lookup<'_>, gateways: &OwnGateways) -> bool {
        let current = if lookup.waypoints.is_empty() {
            Accounts::new()
        } else {
            waypoint_plan::ingresses(lookup.gateways, gateways)
        };
        std::mem::replace(&mut self.ingresses, current) != self.ingresses
    }

    fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let scopes = self.scopes.iter();
        scopes.map(|(name, scope)| Part {
            namespace: name.as_deref(),
            content: &scope.for_mesh,
            bytes: scope.for_mesh_bytes,
            older: &scope.older,
            policies: &scope.policies,
        })
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.scopes
            .values()
            .flat_map(|scope| scope.findings.iter().chain(scope.coverage.findings()).chain(&scope.unprotected))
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
        gateways: &OwnGateways,
    ) -> bool {
        let resolve = |located: &_| Resolved::new(located, name.is_none(), lookup, gateways);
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
        self.coverage.update(name, &self.policies, lookup.workloads, outdated.workloads, gateways);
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
