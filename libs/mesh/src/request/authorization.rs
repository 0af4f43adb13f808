//! Whether the AuthorizationPolicies of a workload allow a request or a connection.
//!
//! The [`Engine`] has one set of rules for each action. An index narrows a set to the few rules that can match a call,
//! and only those are evaluated. The meaning of a rule is that of the Envoy RBAC policy that Istio generates for it;
//! `docs/security/authorization.md` lists the cases in which this engine denies more.

mod address_doubts;
mod call;
mod decision;
mod header_lines;
mod index;
mod pattern_map;
mod residual;
mod rule;
mod rule_set;
mod trust_domains;
mod waypoints;

use std::collections::BTreeMap;

pub use self::{
    address_doubts::{AddressDoubts, CallingProxy, Doubt},
    call::Call,
    decision::{Decision, DryRun, RuleId, Verdict},
    residual::{AllowSet, Residual, ResidualRule},
    trust_domains::TrustDomains,
};
use self::{call::Attributes, rule_set::RuleSet, waypoints::Waypoints};
pub use super::claims::Claims;
use crate::{
    model::{
        ingress::Normalization,
        security::{
            Applied,
            authorization::{Action, AuthorizationPolicy},
        },
    },
    name::SpiffeId,
};

/// The policies that select one workload, indexed.
#[derive(Debug)]
pub struct Engine {
    enforced: BTreeMap<Action, RuleSet>,
    dry_run: BTreeMap<Action, RuleSet>,
    trust_domains: TrustDomains,
    normalization: Normalization,
    /// If there are any, the policies see these in place of the caller.
    waypoints: Option<Box<Waypoints>>,
    /// Parts of the ALLOW policies, of which each must match.
    allow_sets: Vec<RuleSet>,
}

impl Engine {
    /// Indexes policies. Their order does not matter.
    #[must_use]
    pub fn new<'a>(policies: impl IntoIterator<Item = &'a AuthorizationPolicy>, trust_domains: TrustDomains) -> Self {
        let (dry_run, enforced) = policies.into_iter().partition(|policy| policy.dry_run);
        Self {
            enforced: by_action(enforced),
            dry_run: by_action(dry_run),
            trust_domains,
            normalization: Normalization::Default,
            waypoints: None,
            allow_sets: vec![],
        }
    }

    /// Adds the policies of another engine without indexing them again. So ports share the policies that they have in
    /// common.
    pub fn include(&mut self, other: &Self) {
        for (own, others) in [(&mut self.enforced, &other.enforced), (&mut self.dry_run, &other.dry_run)] {
            for (action, rules) in others {
                own.entry(action.clone()).and_modify(|own| own.include(rules)).or_insert_with(|| rules.clone());
            }
        }
    }

    /// Sets the mode in which paths were normalised. It decides which other readings of a path count.
    #[must_use]
    pub fn with_normalization(self, normalization: Normalization) -> Self {
        Self { normalization, ..self }
    }

    /// Lets the policies see the waypoints that `stage` has in front of a port, in place of the caller. A call must
    /// also match each of its [`Applied::allow_sets`].
    #[must_use]
    pub fn behind_waypoints(self, stage: &Applied<'_>, port: Option<u16>) -> Self {
        let waypoints = Waypoints::new(stage, port, &self.trust_domains).map(Box::new);
        let allow_sets = stage.allow_sets().iter().map(|set| RuleSet::new(&Action::Allow, set)).collect();
        Self { waypoints, allow_sets, ..self }
    }

    /// Returns the identities that the policies see as the caller. `None`: a caller without one.
    #[must_use]
    pub fn callers(&self, call: &Call<'_>) -> Vec<Option<SpiffeId>> {
        match &self.waypoints {
            Some(waypoints) => waypoints.forwarded(call).iter().map(|call| call.peer.cloned()).collect(),
            None => vec![call.peer.cloned()],
        }
    }

    /// Returns true if there is no policy.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.enforced.is_empty() && self.dry_run.is_empty()
    }

    /// Returns true if an enforced rule tests the header with this name, in any spelling.
    #[must_use]
    pub fn tests_header(&self, name: &str) -> bool {
        self.enforced.values().any(|rules| rules.tests_header(name))
    }

    /// Returns the providers of the CUSTOM policies that match, ordered by name, each with its rule. All of them must
    /// allow the call before [`Self::decide`] is asked.
    #[must_use]
    pub fn providers(&self, call: &Call<'_>) -> Vec<(&str, &RuleId)> {
        let Some(waypoints) = &self.waypoints else { return self.providers_as_seen(call) };
        let forwarded = waypoints.forwarded(call);
        let by_name: BTreeMap<_, _> = forwarded.iter().flat_map(|call| self.providers_as_seen(call)).collect();
        by_name.into_iter().collect()
    }

    fn providers_as_seen(&self, call: &Call<'_>) -> Vec<(&str, &RuleId)> {
        let attributes = Attributes::new(call, &self.trust_domains, self.normalization);
        let matching = self.enforced.iter().filter_map(|(action, rules)| match action {
            Action::Custom(provider) => Some((provider.as_str(), rules.first_match(&attributes)?)),
            _ => None,
        });
        matching.collect()
    }

    /// Evaluates the DENY, ALLOW and AUDIT policies, and those in dry run.
    #[must_use]
    pub fn decide(&self, call: &Call<'_>) -> Decision<'_> {
        let Some(waypoints) = &self.waypoints else { return self.decide_as_seen(call) };
        // The call could have taken any of the waypoints, so the first denial counts.
        let forwarded = waypoints.forwarded(call);
        let decisions = forwarded.iter().map(|call| self.decide_as_seen(call));
        let worst = decisions.min_by_key(|decision| decision.verdict.is_allowed());
        worst.unwrap_or_else(|| self.decide_as_seen(call))
    }

    fn decide_as_seen(&self, call: &Call<'_>) -> Decision<'_> {
        let attributes = Attributes::new(call, &self.trust_domains, self.normalization);
        let first_match = |action| self.enforced.get(&action)?.first_match(&attributes);
        let verdict = match first_match(Action::Deny) {
            Some(rule) => Verdict::Denied(rule),
            None if !self.enforced.contains_key(&Action::Allow) => Verdict::NoAllowPolicy,
            None if self.allow_sets.iter().any(|set| set.first_match(&attributes).is_none()) => Verdict::NotAllowed,
            None => first_match(Action::Allow).map_or(Verdict::NotAllowed, Verdict::Allowed),
        };
        let dry_run =
            self.dry_run.iter().map(|(action, rules)| DryRun { action, rule: rules.first_match(&attributes) });
        Decision { verdict, audit: first_match(Action::Audit), dry_run: dry_run.collect() }
    }
}

fn by_action(policies: Vec<&AuthorizationPolicy>) -> BTreeMap<Action, RuleSet> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for policy in policies {
        groups.entry(&policy.action).or_default().push(policy);
    }
    groups.into_iter().map(|(action, policies)| (action.clone(), RuleSet::new(action, &policies))).collect()
}

#[cfg(test)]
mod properties;
