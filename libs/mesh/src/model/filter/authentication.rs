//! Envoy's filter `jwt_authn`: which requests need which tokens.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Condition, Placement};
use crate::{jwt::JwtRule, model::StringMatch};

/// Verifies tokens at its place among the filters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JwtAuthentication {
    /// The name by which the settings of routes and the patches of other filters refer to it.
    pub name: String,
    /// Where it stands.
    pub placement: Placement,
    /// The rules of each set judge the tokens of a request together, like those of a RequestAuthentication.
    pub provider_sets: Vec<Vec<JwtRule>>,
    /// The first rule that matches counts, unless the route names a requirement.
    pub rules: Vec<RequirementRule>,
    /// The requirements that routes may name.
    pub named_requirements: BTreeMap<String, JwtRequirement>,
    /// True if a CORS preflight request needs no token.
    pub bypasses_preflight: bool,
    /// True if a denial has neither a text nor a challenge.
    pub hides_reason: bool,
}

/// The tokens that a request must have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JwtRequirement {
    /// No token is read.
    Nothing,
    /// It has a token for the set at this position of [`JwtAuthentication::provider_sets`], and no bad one.
    Token(usize),
    /// It meets one of these.
    Any(Vec<Self>),
    /// It meets all of these.
    All(Vec<Self>),
    /// It meets this, or has no token.
    AllowMissing(Box<Self>),
    /// It always passes, but only tokens that meet this set headers and metadata.
    AllowFailed(Box<Self>),
}

/// The requirement for some requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequirementRule {
    /// The path, without the query.
    #[serde(deserialize_with = "super::checked::one")]
    pub path: StringMatch,
    /// The conditions on headers and query parameters.
    pub conditions: Vec<Condition>,
    /// What these requests must have.
    pub requirement: JwtRequirement,
}

/// Replaces the rules of a filter for the requests that meet the conditions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteRequirement {
    /// The name of the filter.
    pub name: String,
    /// One of [`JwtAuthentication::named_requirements`]. `None`: the requests need no token.
    pub requirement: Option<String>,
    /// The virtual host that the patch names, without its port.
    pub virtual_host: Option<String>,
}
