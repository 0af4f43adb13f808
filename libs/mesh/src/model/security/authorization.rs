//! An AuthorizationPolicy as proxies get it. Fields of sources and operations have the form of `when` conditions.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use crate::policy_attribute::Attribute;

/// What a policy does, and with which calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AuthorizationPolicy {
    /// The namespace of the object.
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// What happens to a call that matches a rule.
    pub action: Action,
    /// Its result is reported and not enforced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// It replaces an object that never was valid.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub invalid: bool,
    /// Without rules, no call matches.
    pub rules: Vec<Rule>,
}

impl AuthorizationPolicy {
    /// Returns the provider of a CUSTOM policy.
    #[must_use]
    pub fn provider(&self) -> Option<&str> {
        if let Action::Custom(provider) = &self.action { Some(provider) } else { None }
    }

    /// Returns the replacement of an object that never was valid.
    #[must_use]
    pub fn deny_all(namespace: &str, name: &str) -> Self {
        let (namespace, name) = (namespace.into(), name.into());
        Self { namespace, name, action: Action::Deny, dry_run: false, invalid: true, rules: vec![Rule::default()] }
    }
}

/// The actions, in the order in which they are evaluated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Action {
    /// The extension provider of this name may deny the call.
    Custom(String),
    /// The call is marked in the log.
    Audit,
    /// The call is denied.
    Deny,
    /// The call is allowed. Once a workload has such a policy, all other calls are denied.
    Allow,
}

impl Action {
    /// Returns the value of `spec.action`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Custom(_) => "CUSTOM",
            Self::Audit => "AUDIT",
            Self::Deny => "DENY",
            Self::Allow => "ALLOW",
        }
    }
}

/// Matches the calls that meet one of `from`, one of `to` and all of `when`. An empty list matches every call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rule {
    /// The conditions of each source.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<Vec<Condition>>,
    /// The conditions of each operation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<Vec<Condition>>,
    /// Further conditions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<Condition>,
}

/// A condition on one attribute of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Condition {
    /// The attribute.
    pub key: Attribute,
    /// One of these must match, unless there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
    /// None of these may match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_values: Vec<String>,
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [("in", &self.values), ("not in", &self.not_values)];
        let lists = lists.iter().filter(|(_, values)| !values.is_empty());
        let lists: Vec<_> = lists.map(|(operator, values)| format!("{operator} [{}]", values.join(", "))).collect();
        write!(f, "{} {}", self.key, lists.join(" and "))
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = |list: &Vec<Condition>| list.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
        let any = |alternatives: &[Vec<Condition>]| {
            let text = alternatives.iter().map(all).collect::<Vec<_>>().join(" or ");
            if alternatives.len() > 1 { format!("({text})") } else { text }
        };
        let mut parts = vec![any(&self.from), any(&self.to), all(&self.when)];
        parts.retain(|part| !part.is_empty());
        if parts.is_empty() { f.write_str("every call") } else { f.write_str(&parts.join(" and ")) }
    }
}
