//! Joins the policies of the root namespaces with those that other namespaces have for the shared ingress.

use isthmus_mesh::{
    internal::fair_share,
    model::{
        ingress::OwnGateways,
        security::{Security, Settings, Target, Targeted, authorization::AuthorizationPolicy},
    },
    name::SYSTEM_NAMESPACE,
};

use super::{
    policies::denial_at_ingress,
    scoped,
    targets::{Resolved, shared_ingress},
};
use crate::{
    compile::{
        authorization::is_dry_run,
        finding::{Finding, Kind},
        gateway_scope::GatewayScope,
    },
    resource::{
        Body,
        istio::{authorization_policy::ActionSpec, security::SecuritySpec},
    },
};

/// Bytes of the policies that all other namespaces have for the shared ingress. That is what two full scopes leave of a
/// message of the feed.
const MAX_SHARED_BYTES: usize = 3 << 20;

/// What one scope adds to the resource of the mesh.
pub(super) struct Part<'a> {
    /// `None` for the root namespaces.
    pub(super) namespace: Option<&'a str>,
    pub(super) content: &'a Security,
    /// The size of `content` in JSON. It is 0 for the root namespaces, which have a limit of their own.
    pub(super) bytes: usize,
    pub(super) policies: &'a [Resolved],
}

/// Returns the resource of the mesh, and a finding for each namespace whose policies for the shared ingress do not fit.
pub(super) fn join(settings: &Settings, parts: &[Part<'_>], gateways: &OwnGateways) -> (Security, Vec<Finding>) {
    let settings = Some(settings.clone()).filter(|settings| *settings != Settings::default());
    let mut mesh = Security { settings, ..Security::default() };
    let mut findings = vec![];
    let filled: Vec<_> = parts.iter().filter(|part| *part.content != Security::default()).collect();
    let sizes = filled.iter().map(|part| (part.namespace.unwrap_or_default(), part.bytes));
    for (part, fits) in filled.iter().zip(fair_share::admit(sizes, MAX_SHARED_BYTES)) {
        if fits {
            mesh.peers.extend_from_slice(&part.content.peers);
            mesh.authorization.extend_from_slice(&part.content.authorization);
            mesh.jwt.extend_from_slice(&part.content.jwt);
        } else if let Some((located, denial)) = denial_at_ingress(part.policies) {
            mesh.authorization.push(denial);
            let reason = format!(
                "the Gateways of these policies deny all requests, because the policies for Gateways exceed {} MiB in all \
                 namespaces together, and {} has the most; use fewer rules",
                MAX_SHARED_BYTES >> 20,
                located.namespace()
            );
            findings.push(located.finding(Kind::DeniesAll, "spec", reason));
        }
    }
    mesh.authorization.extend(allow_other_gateways(parts, gateways));
    (mesh, findings)
}

/// Returns the policy that keeps the ALLOW policies of some Gateways from closing the other Gateways.
fn allow_other_gateways(parts: &[Part<'_>], gateways: &OwnGateways) -> Option<Targeted<AuthorizationPolicy>> {
    // The more labels the target has, the more policies are known not to apply to it.
    let mut ingress = shared_ingress();
    if ingress.selects(SYSTEM_NAMESPACE, &gateways.ingress.labels) {
        ingress.labels.clone_from(&gateways.ingress.labels);
    }
    let mut guarded = None;
    for part in parts {
        let may_select_ingress = |target: &Target| {
            let namespace = target.namespace.as_deref().or(part.namespace);
            namespace.is_none_or(|namespace| namespace == SYSTEM_NAMESPACE)
                && target.labels.iter().all(|(name, value)| ingress.labels.get(name).is_none_or(|own| own == value))
        };
        for policy in
            part.policies.iter().filter(|one| is_enforced_allow(one) && one.targets.iter().any(may_select_ingress))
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
