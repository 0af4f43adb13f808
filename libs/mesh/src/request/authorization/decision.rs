//! The result of authorization, with the rules that led to it.

use std::fmt;

use serde::Serialize;

use crate::model::security::authorization::Action;

/// A rule of a policy. Its text is Istio's: `ns[shop]-policy[viewer]-rule[0]`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct RuleId {
    /// The namespace of the policy.
    pub namespace: String,
    /// The name of the policy.
    pub policy: String,
    /// The index in `spec.rules`.
    pub rule: usize,
}

impl fmt::Display for RuleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ns[{}]-policy[{}]-rule[{}]", self.namespace, self.policy, self.rule)
    }
}

/// What the policies say about a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// The result that is enforced.
    pub verdict: Verdict<'a>,
    /// The AUDIT rule that matches.
    pub audit: Option<&'a RuleId>,
    /// One result for each action that has policies in dry run.
    pub dry_run: Vec<DryRun<'a>>,
}

/// Whether a call is allowed, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// Allowed: no DENY rule matches, and no ALLOW policy selects the workload.
    NoAllowPolicy,
    /// Allowed by this ALLOW rule.
    Allowed(&'a RuleId),
    /// Denied by this DENY rule.
    Denied(&'a RuleId),
    /// Denied: ALLOW policies select the workload, and none matches.
    NotAllowed,
}

impl<'a> Verdict<'a> {
    /// Returns true if the call may go on.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::NoAllowPolicy | Self::Allowed(_))
    }

    /// Returns the rule that decided.
    #[must_use]
    pub fn rule(self) -> Option<&'a RuleId> {
        match self {
            Self::Allowed(rule) | Self::Denied(rule) => Some(rule),
            Self::NoAllowPolicy | Self::NotAllowed => None,
        }
    }

    /// Returns Envoy's response code details for a denial.
    #[must_use]
    pub fn details(self) -> String {
        let rule = self.rule().map_or_else(|| "none".into(), ToString::to_string);
        format!("rbac_access_denied_matched_policy[{rule}]")
    }
}

/// The result of the dry-run policies of one action. As in Istio, it does not depend on the enforced policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DryRun<'a> {
    /// Their action.
    pub action: &'a Action,
    /// The rule that matches.
    pub rule: Option<&'a RuleId>,
}

impl DryRun<'_> {
    /// Returns true if these policies alone would deny the call. The provider of a CUSTOM policy is not asked.
    #[must_use]
    pub fn would_deny(&self) -> bool {
        matches!((self.action, self.rule), (Action::Deny, Some(_)) | (Action::Allow, None))
    }
}
