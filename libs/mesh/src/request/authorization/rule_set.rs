//! The rules of all policies with one action, and the first of them that a call matches.

use std::sync::Arc;

use super::{
    call::Attributes,
    decision::RuleId,
    index::Index,
    rule::{Effect, Rule},
};
use crate::model::security::authorization::{Action, AuthorizationPolicy};

/// Rules in one or more indexes. Clones share the indexes.
#[derive(Clone, Debug)]
pub(super) struct RuleSet {
    first: Arc<Indexed>,
    further: Vec<Arc<Indexed>>,
}

impl RuleSet {
    pub(super) fn new(action: &Action, policies: &[&AuthorizationPolicy]) -> Self {
        Self { first: Arc::new(Indexed::new(action, policies)), further: vec![] }
    }

    /// Adds the rules of another set with the same action.
    pub(super) fn include(&mut self, other: &Self) {
        self.further.extend([&other.first].into_iter().chain(&other.further).cloned());
    }

    pub(super) fn tests_header(&self, name: &str) -> bool {
        [&self.first].into_iter().chain(&self.further).any(|rules| rules.http.tests_header(name))
    }

    pub(super) fn first_match(&self, attributes: &Attributes<'_>) -> Option<&RuleId> {
        let first = self.first.first_match(attributes);
        if self.further.is_empty() {
            return first;
        }
        let matches = first.into_iter().chain(self.further.iter().filter_map(|rules| rules.first_match(attributes)));
        matches.reduce(|one, other| std::cmp::min_by_key(one, other, |id| id.to_string()))
    }
}

/// The rules in the order of their names, in which Envoy evaluates them too.
#[derive(Debug)]
struct Indexed {
    ids: Vec<RuleId>,
    http: Index,
    tcp: Index,
}

impl Indexed {
    fn new(action: &Action, policies: &[&AuthorizationPolicy]) -> Self {
        let effect = if *action == Action::Allow { Effect::Grants } else { Effect::Restricts };
        let mut rules = vec![];
        for policy in policies {
            let id = |rule| RuleId { namespace: policy.namespace.clone(), policy: policy.name.clone(), rule };
            rules.extend(policy.rules.iter().enumerate().map(|(number, rule)| (id(number), rule)));
        }
        rules.sort_by_cached_key(|(id, _)| id.to_string());
        let index = |is_http| Index::new(rules.iter().map(|(_, rule)| Rule::new(rule, effect, is_http)), effect);
        Self { http: index(true), tcp: index(false), ids: rules.into_iter().map(|(id, _)| id).collect() }
    }

    fn first_match(&self, attributes: &Attributes<'_>) -> Option<&RuleId> {
        let index = if attributes.call.http.is_some() { &self.http } else { &self.tcp };
        self.ids.get(index.first_match(attributes)?)
    }
}
