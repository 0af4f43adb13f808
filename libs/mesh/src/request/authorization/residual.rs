//! Evaluates policies for a call of which only some attributes are known. The conditions on those attributes are decided
//! as for a real call, and the other conditions remain.

use super::{
    call::{Attributes, Call},
    rule::{self, Effect},
    trust_domains::TrustDomains,
    waypoints::Waypoints,
};
use crate::model::security::{
    Applied,
    authorization::{Action, Attribute, AuthorizationPolicy, Condition, Rule},
};

/// What remains of the enforced policies of a workload.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Residual<'a> {
    /// The DENY rules that may match.
    pub denials: Vec<ResidualRule<'a>>,
    /// The CUSTOM rules that may match.
    pub custom: Vec<ResidualRule<'a>>,
    /// The sets of ALLOW policies that may refuse the call. Each set must admit it.
    pub allow_sets: Vec<AllowSet<'a>>,
}

/// A rule that may match, with only its conditions on unknown attributes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ResidualRule<'a> {
    /// Its policy.
    pub policy: &'a AuthorizationPolicy,
    /// The remaining conditions.
    pub rule: Rule,
}

impl ResidualRule<'_> {
    /// Returns true if it matches whatever the unknown attributes are.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        self.rule == Rule::default()
    }
}

/// ALLOW policies of which one must match.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AllowSet<'a> {
    /// The policies.
    pub policies: Vec<&'a AuthorizationPolicy>,
    /// Their rules that may match. Without any, the call is denied.
    pub rules: Vec<ResidualRule<'a>>,
}

impl<'a> Residual<'a> {
    /// Adds the policies of one stage. Of `call`, only the attributes for which `is_known` is true are read.
    pub fn add_stage(
        &mut self,
        stage: &Applied<'a>,
        call: &Call<'_>,
        domains: &TrustDomains,
        is_known: &dyn Fn(&Attribute) -> bool,
    ) {
        let port = Some(call.port);
        let enforced: Vec<_> = stage.authorization(port).filter(|policy| !policy.dry_run).collect();
        let allowing: Vec<_> = enforced.iter().copied().filter(|policy| policy.action == Action::Allow).collect();
        let waypoints = Waypoints::new(stage, port, domains);
        for seen in waypoints.as_ref().map_or_else(|| [*call].into(), |waypoints| waypoints.forwarded(call)) {
            let known = Known { attributes: Attributes::new(&seen, domains, stage.settings().normalization), is_known };
            for policy in &enforced {
                match policy.action {
                    Action::Deny => self.denials.extend(known.rules_of(policy)),
                    Action::Custom(_) => self.custom.extend(known.rules_of(policy)),
                    Action::Allow | Action::Audit => {}
                }
            }
            for policies in stage.allow_sets().iter().chain([&allowing]).filter(|policies| !policies.is_empty()) {
                let rules: Vec<_> = policies.iter().flat_map(|policy| known.rules_of(policy)).collect();
                if !rules.iter().any(ResidualRule::is_certain) {
                    self.allow_sets.push(AllowSet { policies: policies.clone(), rules });
                }
            }
        }
    }

    /// Returns the policies that deny the call whatever the unknown attributes are: a DENY policy, or ALLOW policies.
    #[must_use]
    pub fn denied_by(&self) -> Option<&[&'a AuthorizationPolicy]> {
        match self.denials.iter().find(|rule| rule.is_certain()) {
            Some(rule) => Some(std::slice::from_ref(&rule.policy)),
            None => self.allow_sets.iter().find(|set| set.rules.is_empty()).map(|set| set.policies.as_slice()),
        }
    }

    /// Returns true if the call is allowed whatever the unknown attributes are, and no provider is asked.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        self.denials.is_empty() && self.custom.is_empty() && self.allow_sets.is_empty()
    }
}

/// The known attributes of a call.
struct Known<'a> {
    attributes: Attributes<'a>,
    is_known: &'a dyn Fn(&Attribute) -> bool,
}

impl Known<'_> {
    fn is_http(&self) -> bool {
        self.attributes.call.http.is_some()
    }

    fn rules_of<'p>(&self, policy: &'p AuthorizationPolicy) -> Vec<ResidualRule<'p>> {
        let effect = if policy.action == Action::Allow { Effect::Grants } else { Effect::Restricts };
        policy.rules.iter().filter_map(|rule| Some(ResidualRule { policy, rule: self.rule(rule, effect)? })).collect()
    }

    /// Returns `None` if the rule cannot match.
    fn rule(&self, written: &Rule, effect: Effect) -> Option<Rule> {
        rule::Rule::new(written, effect, self.is_http())?;
        let from = self.any_of(&written.from, effect)?;
        let to = self.any_of(&written.to, effect)?;
        Some(Rule { from, to, when: self.all_of(&written.when, effect)? })
    }

    fn any_of(&self, alternatives: &[Vec<Condition>], effect: Effect) -> Option<Vec<Vec<Condition>>> {
        let possible: Vec<_> = alternatives.iter().filter_map(|conditions| self.all_of(conditions, effect)).collect();
        if alternatives.is_empty() || possible.iter().any(Vec::is_empty) {
            return Some(vec![]);
        }
        (!possible.is_empty()).then_some(possible)
    }

    fn all_of(&self, conditions: &[Condition], effect: Effect) -> Option<Vec<Condition>> {
        let mut remaining = vec![];
        for condition in conditions {
            // Only a rule that restricts gets here with a condition that cannot be evaluated, and it does without.
            let Some(parsed) = rule::Condition::new(condition, effect, self.is_http()) else { continue };
            if (self.is_known)(&condition.key) {
                parsed.holds(&self.attributes, effect).then_some(())?;
            } else if !holds_for_every_request(condition) {
                remaining.push(condition.clone());
            }
        }
        Some(remaining)
    }
}

fn holds_for_every_request(condition: &Condition) -> bool {
    let is_everything = |value: &String| match condition.key {
        Attribute::Path => value == "*" || value == "/*",
        Attribute::Method | Attribute::Host => value == "*",
        _ => false,
    };
    condition.not_values.is_empty() && condition.values.iter().any(is_everything)
}
