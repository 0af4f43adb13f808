//! AuthorizationPolicy (`security.istio.io`): who may call the workloads that it selects.

mod unmatchable;
mod validation;

use isthmus_mesh::policy_attribute::Attribute;
use serde::Deserialize;

use super::policy_target::{TargetRef, WorkloadSelector};

/// `spec` of an AuthorizationPolicy.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct AuthorizationPolicySpec {
    /// Its workloads by label.
    pub selector: WorkloadSelector,
    /// The older form of `targetRefs`.
    pub target_ref: Option<TargetRef>,
    /// Its workloads by Gateway or Service.
    pub target_refs: Vec<TargetRef>,
    /// What happens to a call that matches a rule.
    pub action: ActionSpec,
    /// The external authorizer of the action CUSTOM.
    pub provider: Option<ProviderSpec>,
    /// Without rules, no call matches.
    pub rules: Vec<RuleSpec>,
}

/// `spec.action`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ActionSpec {
    /// Allows the call.
    #[default]
    Allow,
    /// Denies it.
    Deny,
    /// Marks it in the log.
    Audit,
    /// Asks the provider.
    Custom,
}

/// `spec.provider`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProviderSpec {
    /// One of `extensionProviders` in the mesh configuration.
    pub name: String,
}

/// An item of `rules`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RuleSpec {
    /// One of these must match. `None`: any caller.
    pub from: Option<Vec<FromSpec>>,
    /// One of these must match. `None`: any operation.
    pub to: Option<Vec<ToSpec>>,
    /// All of these must hold.
    pub when: Vec<ConditionSpec>,
}

/// An item of `from`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FromSpec {
    /// The caller.
    pub source: SourceSpec,
}

/// An item of `to`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ToSpec {
    /// What the caller asks for.
    pub operation: OperationSpec,
}

/// An item of `when`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ConditionSpec {
    /// The attribute.
    pub key: String,
    /// One of these must match, unless there are none.
    pub values: Vec<String>,
    /// None of these may match.
    pub not_values: Vec<String>,
}

/// A field and its not-form, each with its name.
pub(crate) struct FieldPair<'a> {
    pub(crate) attribute: Attribute,
    pub(crate) lists: [(&'static str, &'a [String]); 2],
}

impl FieldPair<'_> {
    fn is_set(&self) -> bool {
        self.lists.iter().any(|(_, values)| !values.is_empty())
    }
}

impl ConditionSpec {
    pub(crate) fn pair(&self) -> FieldPair<'_> {
        FieldPair {
            attribute: self.key.clone().into(),
            lists: [("values", &self.values), ("notValues", &self.not_values)],
        }
    }
}

/// Defines a struct of fields with not-forms, so that none can be read and then left out of the policy.
macro_rules! field_pairs {
    ($(#[$doc:meta])* $type:ident { $($attribute:ident: $field:ident $name:literal, $not:ident $not_name:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $type {$(
            #[serde(rename = $name)]
            $field: Vec<String>,
            #[serde(rename = $not_name)]
            $not: Vec<String>,
        )*}

        impl $type {
            /// Returns the fields that are set.
            pub(crate) fn pairs(&self) -> Vec<FieldPair<'_>> {
                let all = [$(
                    FieldPair { attribute: Attribute::$attribute, lists: [($name, &self.$field), ($not_name, &self.$not)] },
                )*];
                all.into_iter().filter(FieldPair::is_set).collect()
            }
        }
    };
}

field_pairs! {
    /// A `source`. All of its fields must match. `clusters` is not in Istio's API.
    SourceSpec {
        Principal: principals "principals", not_principals "notPrincipals";
        RequestPrincipal: request_principals "requestPrincipals", not_request_principals "notRequestPrincipals";
        Namespace: namespaces "namespaces", not_namespaces "notNamespaces";
        ServiceAccount: service_accounts "serviceAccounts", not_service_accounts "notServiceAccounts";
        TrustDomain: trust_domains "trustDomains", not_trust_domains "notTrustDomains";
        Cluster: clusters "clusters", not_clusters "notClusters";
        SourceIp: ip_blocks "ipBlocks", not_ip_blocks "notIpBlocks";
        RemoteIp: remote_ip_blocks "remoteIpBlocks", not_remote_ip_blocks "notRemoteIpBlocks";
    }
}

field_pairs! {
    /// An `operation`. All of its fields must match.
    OperationSpec {
        Host: hosts "hosts", not_hosts "notHosts";
        Port: ports "ports", not_ports "notPorts";
        Method: methods "methods", not_methods "notMethods";
        Path: paths "paths", not_paths "notPaths";
    }
}
