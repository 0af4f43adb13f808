//! The AuthorizationPolicies for Gateways as a shared ingress before 0.6.0 gets them. Such an ingress does not know the
//! Gateway of a call, so conditions on hosts and ports stand in for it. No other proxy applies these forms.

use isthmus_mesh::{
    json_size::json_size,
    model::{
        ingress::OwnGateways,
        security::{Target, Targeted, authorization::AuthorizationPolicy, internal::older_ingress},
    },
    name::SYSTEM_NAMESPACE,
};

use super::{scoped, targets::Resolved};
use crate::{
    compile::{authorization::is_dry_run, gateway_scope::GatewayScope, inputs::located::Located},
    resource::{
        Body,
        istio::{authorization_policy::ActionSpec, security::SecuritySpec},
    },
};

/// Bytes of the policies that all namespaces have for the shared ingress, in both forms. That is what two full scopes leave
/// of a message of the feed.
pub(super) const MAX_BYTES_OF_BOTH_FORMS: usize = (3 << 20) + (256 << 10);

/// The older forms of the policies of one namespace.
#[derive(Clone, Debug, Default)]
pub(super) struct OlderForms {
    /// They are incomplete if `bytes` exceeds [`MAX_BYTES_OF_BOTH_FORMS`].
    pub(super) policies: Vec<Targeted<AuthorizationPolicy>>,
    /// At least their size in JSON.
    pub(super) bytes: usize,
}

impl OlderForms {
    /// Adds a policy for the visitors in a scope. `None` stands for all visitors.
    pub(super) fn add(&mut self, policy: &AuthorizationPolicy, scope: Option<&GatewayScope>) {
        let mut form = Targeted { targets: vec![older_ingress()], policy: policy.clone() };
        let growth = scope.map_or(0, |scope| scoped::growth(policy, scope));
        self.bytes = self.bytes.saturating_add(json_size(&form)).saturating_add(growth);
        // Each rule gets a copy of all hosts, so a form that cannot be sent must not be built either.
        if self.bytes > MAX_BYTES_OF_BOTH_FORMS {
            return;
        }
        if let Some(scope) = scope {
            form.policy = scoped::limit(policy, scope);
        }
        self.policies.push(form);
    }
}

/// Returns one denial for the Gateways of all these policies, in the name of the newest policy.
pub(super) fn denial(policies: &[Resolved]) -> Option<(&Located, Targeted<AuthorizationPolicy>)> {
    let for_gateways: Vec<_> = policies.iter().filter(|policy| !policy.gateways.is_empty()).collect();
    let located = &for_gateways.last()?.located;
    let mut policy = AuthorizationPolicy::deny_all(located.namespace(), &located.object.metadata.name);
    if for_gateways.iter().all(|policy| policy.scope.is_some()) {
        let mut all = GatewayScope::default();
        for_gateways.iter().flat_map(|policy| &policy.scope).for_each(|scope| all.add(scope));
        policy = scoped::limit(&policy, &all);
    }
    Some((located, Targeted { targets: vec![older_ingress()], policy }))
}

/// Returns the policy that keeps the ALLOW policies of some Gateways from closing the other Gateways. Each scope
/// comes with its namespace, which is `None` for the root namespaces.
pub(super) fn allow_other_gateways<'a>(
    scopes: impl Iterator<Item = (Option<&'a str>, &'a [Resolved])>,
    gateways: &OwnGateways,
) -> Option<Targeted<AuthorizationPolicy>> {
    // The more labels the target has, the more policies are known not to apply to it.
    let mut ingress = older_ingress();
    if ingress.selects(SYSTEM_NAMESPACE, &gateways.ingress.labels) {
        ingress.labels.clone_from(&gateways.ingress.labels);
    }
    let mut guarded = None;
    for (own_namespace, policies) in scopes {
        let may_select_ingress = |target: &Target| {
            let namespace = target.namespace.as_deref().or(own_namespace);
            namespace.is_none_or(|namespace| namespace == SYSTEM_NAMESPACE)
                && target.labels.iter().all(|(name, value)| ingress.labels.get(name).is_none_or(|own| own == value))
        };
        for policy in policies.iter().filter(|one| is_enforced_allow(one) && one.targets.iter().any(may_select_ingress))
        {
            // An ALLOW policy for the whole ingress decides on the other Gateways, and must not be undercut.
            guarded.get_or_insert_with(GatewayScope::default).add(policy.scope.as_ref()?);
        }
    }
    Some(Targeted { policy: scoped::allow_others(&guarded?), targets: vec![ingress] })
}

fn is_enforced_allow(policy: &Resolved) -> bool {
    let object = &policy.located.object;
    let Body::Security(SecuritySpec::Authorization(spec)) = &object.body else { return false };
    matches!(spec.action, ActionSpec::Allow) && !is_dry_run(&object.metadata)
}
