//! One rule with its values parsed, and whether a call matches it.

use super::{
    address_doubts::ANY_ADDRESS,
    call::{Attributes, Form},
    trust_domains::ANY_CLUSTER,
};
use crate::{
    model::security::authorization as model,
    policy_attribute::{Attribute, pattern::Pattern},
};

/// What a match does for the caller. Where a call can be read in two ways, the one that is worse for the caller counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// ALLOW.
    Grants,
    /// DENY, CUSTOM and AUDIT.
    Restricts,
}

/// A [`model::Rule`] in which `from` and `to` are never empty.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) from: Vec<Vec<Condition>>,
    pub(super) to: Vec<Vec<Condition>>,
    pub(super) when: Vec<Condition>,
}

/// A parsed [`model::Condition`].
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) attribute: Attribute,
    pub(super) values: Vec<Pattern>,
    pub(super) not_values: Vec<Pattern>,
}

impl Rule {
    /// Parses a rule for HTTP or for TCP. As in Istio, a condition that cannot be evaluated there voids the whole of a
    /// rule that grants, and is left out of a rule that restricts.
    pub(super) fn new(rule: &model::Rule, effect: Effect, is_http: bool) -> Option<Self> {
        let all = |conditions: &Vec<model::Condition>| -> Option<Vec<_>> {
            let parsed = conditions.iter().map(|condition| Condition::new(condition, effect, is_http));
            parsed.filter(|parsed| parsed.is_some() || effect == Effect::Grants).collect()
        };
        let any = |list: &[_]| if list.is_empty() { Some(vec![vec![]]) } else { list.iter().map(all).collect() };
        Some(Self { from: any(&rule.from)?, to: any(&rule.to)?, when: all(&rule.when)? })
    }

    pub(super) fn matches(&self, call: &Attributes<'_>, effect: Effect) -> bool {
        let all = |conditions: &Vec<Condition>| conditions.iter().all(|condition| condition.holds(call, effect));
        all(&self.when) && self.from.iter().any(all) && self.to.iter().any(all)
    }
}

impl Condition {
    pub(super) fn new(condition: &model::Condition, effect: Effect, is_http: bool) -> Option<Self> {
        let model::Condition { key, values, not_values } = condition;
        if matches!(key, Attribute::Unknown(_)) || (key.is_http() && !is_http) {
            return None;
        }
        let parse = |values: &[String]| values.iter().map(|value| key.pattern(value).ok()).collect::<Option<_>>();
        let mut parsed = Self { attribute: key.clone(), values: parse(values)?, not_values: parse(not_values)? };
        let adverse = match effect {
            Effect::Grants => &mut parsed.not_values,
            Effect::Restricts => &mut parsed.values,
        };
        if key.is_caller_address() && !adverse.is_empty() {
            adverse.push(Pattern::Exact(ANY_ADDRESS.into()));
        }
        if *key == Attribute::Cluster && !adverse.is_empty() {
            adverse.push(Pattern::Exact(ANY_CLUSTER.into()));
        }
        Some(parsed)
    }

    pub(super) fn holds(&self, call: &Attributes<'_>, effect: Effect) -> bool {
        let (favourable, adverse) = match effect {
            Effect::Grants => (&self.values, &self.not_values),
            Effect::Restricts => (&self.not_values, &self.values),
        };
        let (mut is_favoured, mut is_refuted, mut is_adverse) = (false, false, false);
        call.each(&self.attribute, &mut |value, form| {
            is_adverse |= adverse.iter().any(|pattern| pattern.matches(value));
            if favourable.iter().any(|pattern| pattern.matches(value) && !pattern.is_doubtful_for(value)) {
                is_favoured |= matches!(form, Form::Plain | Form::Line);
            } else {
                // One line of a header is enough for an ALLOW, as in Envoy, but exempts no other from a DENY.
                is_refuted |= form == Form::Substitute || (form == Form::Line && effect == Effect::Restricts);
            }
        });
        is_favoured &= !is_refuted;
        match effect {
            Effect::Grants => (is_favoured || self.values.is_empty()) && !is_adverse,
            Effect::Restricts => (is_adverse || self.values.is_empty()) && !is_favoured,
        }
    }
}
