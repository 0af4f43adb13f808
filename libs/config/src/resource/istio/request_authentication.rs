//! RequestAuthentication (`security.istio.io`): the JSON Web Tokens that workloads accept.

use std::{collections::BTreeSet, time::Duration};

use isthmus_mesh::{
    header_name,
    jwt::{ClaimHeader, JwtRule, KeySource, TokenLocation, Url, is_local_everywhere, parse_key_set},
    telemetry::spec::WorkloadSelector,
};
use serde::Deserialize;

use super::{at_least_1ms, policy_target::TargetRef};

/// Rules of one object, as in Istio's schema.
const MAX_RULES: usize = 4096;
/// Items of a list of locations, headers or claims in a rule. Each costs every request some work.
const MAX_ITEMS: usize = 64;
/// Istio's limit for fetching keys.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// `spec` of a RequestAuthentication.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RequestAuthenticationSpec {
    /// The workloads that it is for. Without labels and targets, all of its namespace.
    pub selector: WorkloadSelector,
    /// The object that it is for.
    pub target_ref: Option<TargetRef>,
    /// Several of them.
    pub target_refs: Vec<TargetRef>,
    /// The accepted issuers.
    pub jwt_rules: Vec<JwtRuleSpec>,
}

/// An item of `jwtRules`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct JwtRuleSpec {
    /// The claim `iss`. Empty: any.
    pub issuer: String,
    /// A token must be for one of them. Empty: for anybody.
    pub audiences: Vec<String>,
    /// The URL of the keys. Without it and `jwks`, OpenID discovery at the issuer finds it.
    #[serde(alias = "jwks_uri")]
    pub jwks_uri: String,
    /// The keys in JSON.
    pub jwks: String,
    /// Headers with tokens.
    pub from_headers: Vec<JwtHeader>,
    /// Query parameters with tokens.
    pub from_params: Vec<String>,
    /// Cookies with tokens.
    pub from_cookies: Vec<String>,
    /// The header that gets the payload.
    pub output_payload_to_header: String,
    /// True if the application gets a verified token.
    pub forward_original_token: bool,
    /// The headers that get claims.
    pub output_claim_to_headers: Vec<ClaimHeader>,
    /// Limit for fetching the keys.
    #[serde(deserialize_with = "at_least_1ms")]
    pub timeout: Option<Duration>,
    /// Further claims whose text is a list with spaces between its items.
    pub space_delimited_claims: Vec<String>,
    /// Whether a request must have a token for this rule.
    pub presence: Presence,
}

/// `presence` of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Presence {
    /// A request without a token passes.
    #[default]
    Optional,
    /// It gets 401, whatever tokens it has for other rules.
    Required,
}

/// An item of `fromHeaders`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JwtHeader {
    /// The name of the header.
    pub name: String,
    /// The text before the token, such as `Bearer `.
    #[serde(default)]
    pub prefix: String,
}

impl RequestAuthenticationSpec {
    /// Returns the path and the reason of each invalid field of `jwtRules`.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<(String, String)> {
        if self.jwt_rules.len() > MAX_RULES {
            return vec![("spec.jwtRules".into(), format!("it has more than {MAX_RULES} rules; remove some"))];
        }
        let of_rule = |(index, rule): (usize, &JwtRuleSpec)| {
            let all = rule.key_error().into_iter().chain(rule.list_errors()).chain(rule.header_errors());
            all.map(move |(field, reason)| (format!("spec.jwtRules[{index}].{field}"), reason))
        };
        self.jwt_rules.iter().enumerate().flat_map(of_rule).collect()
    }

    /// Returns the path and the problem of each valid rule that can never have keys.
    pub(crate) fn key_problems(&self) -> impl Iterator<Item = (String, KeyProblem)> {
        let rules = self.jwt_rules.iter().enumerate();
        rules.filter_map(|(index, rule)| Some((format!("spec.jwtRules[{index}]"), rule.key_problem()?)))
    }

    /// Returns the rules for proxies.
    #[must_use]
    pub fn rules(&self) -> Vec<JwtRule> {
        self.jwt_rules.iter().map(JwtRuleSpec::rule).collect()
    }
}

/// Why a valid rule can never have keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyProblem {
    #[error("the issuer is no URL for OpenID discovery")]
    NoDiscovery,
    #[error("proxies fetch no keys from their own host or link")]
    LocalServer,
}

impl KeyProblem {
    /// Returns the cause with its effect and its remedy.
    pub(crate) fn warning(self) -> String {
        let remedy = match self {
            Self::NoDiscovery => "set jwksUri or jwks",
            Self::LocalServer => "set jwks, or name a service",
        };
        format!("{self}, so the rule accepts no token; {remedy}")
    }
}

impl JwtRuleSpec {
    pub(crate) fn rule(&self) -> JwtRule {
        let in_lower_case = |one: &ClaimHeader| ClaimHeader { header: one.header.to_ascii_lowercase(), ..one.clone() };
        JwtRule {
            issuer: self.issuer.clone(),
            audiences: self.audiences.clone(),
            keys: self.keys(),
            timeout: self.timeout.unwrap_or(DEFAULT_TIMEOUT),
            locations: self.locations(),
            forwards_token: self.forward_original_token,
            payload_header: Some(self.output_payload_to_header.to_ascii_lowercase()).filter(|name| !name.is_empty()),
            claim_headers: self.output_claim_to_headers.iter().map(in_lower_case).collect(),
            space_delimited_claims: self.space_delimited_claims.clone(),
            required: self.presence == Presence::Required,
            clock_skew: None,
            payload_key: None,
            pads_payload: false,
        }
    }

    fn keys(&self) -> KeySource {
        match (self.jwks.as_str(), self.jwks_uri.as_str()) {
            ("", "") => KeySource::Discovery(format!("{}{DISCOVERY_PATH}", self.issuer.trim_end_matches('/'))),
            ("", url) => KeySource::JwksUri(url.into()),
            (json, _) => KeySource::Jwks(json.into()),
        }
    }

    fn locations(&self) -> Vec<TokenLocation> {
        let header =
            |name: &str, prefix: &str| TokenLocation::Header { name: name.to_ascii_lowercase(), prefix: prefix.into() };
        let mut all: BTreeSet<_> = self.from_headers.iter().map(|one| header(&one.name, &one.prefix)).collect();
        all.extend(self.from_params.iter().cloned().map(TokenLocation::Parameter));
        all.extend(self.from_cookies.iter().cloned().map(TokenLocation::Cookie));
        if all.is_empty() {
            return vec![header("authorization", "Bearer "), TokenLocation::Parameter("access_token".into())];
        }
        all.into_iter().collect()
    }

    fn key_error(&self) -> Option<(&'static str, String)> {
        Some(match self.keys() {
            KeySource::JwksUri(url) => ("jwksUri", url.parse::<Url>().err()?.into()),
            _ if !self.jwks_uri.is_empty() => ("jwks", "only one of jwks and jwksUri can be set; remove one".into()),
            _ if self.issuer.is_empty() => ("issuer", "a rule needs an issuer or a jwksUri; add one".into()),
            KeySource::Jwks(json) => ("jwks", parse_key_set(json.as_bytes()).err()?),
            // Istio accepts an issuer that is no URL. No key is found, so its tokens are refused.
            KeySource::Discovery(_) => return None,
        })
    }

    pub(crate) fn key_problem(&self) -> Option<KeyProblem> {
        let (KeySource::JwksUri(url) | KeySource::Discovery(url)) = self.keys() else { return None };
        let Ok(Url { host, .. }) = url.parse::<Url>() else {
            return Some(KeyProblem::NoDiscovery);
        };
        let is_local = host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(is_local_everywhere);
        is_local.then_some(KeyProblem::LocalServer)
    }

    pub(crate) fn list_errors(&self) -> Vec<(&'static str, String)> {
        let lists: [(_, Vec<_>, _); 6] = [
            ("audiences", self.audiences.iter().collect(), MAX_RULES),
            ("fromHeaders", self.from_headers.iter().map(|header| &header.name).collect(), MAX_ITEMS),
            ("fromParams", self.from_params.iter().collect(), MAX_ITEMS),
            ("fromCookies", self.from_cookies.iter().collect(), MAX_ITEMS),
            ("outputClaimToHeaders", self.output_claim_to_headers.iter().map(|one| &one.claim).collect(), MAX_ITEMS),
            ("spaceDelimitedClaims", self.space_delimited_claims.iter().collect(), MAX_ITEMS),
        ];
        let mut errors = vec![];
        for (field, names, max) in lists {
            if names.len() > max {
                errors.push((field, format!("it has {} items, and the limit is {max}; remove some", names.len())));
            } else if let Some(index) = names.iter().position(|name| name.is_empty()) {
                errors.push((field, format!("the name in item {index} is empty; fill it in or remove the item")));
            }
        }
        errors
    }

    pub(crate) fn header_errors(&self) -> Vec<(&'static str, String)> {
        let of_tokens = self.from_headers.iter().map(|header| ("fromHeaders", &header.name));
        let of_payload = [("outputPayloadToHeader", &self.output_payload_to_header)];
        let of_claims = self.output_claim_to_headers.iter().map(|one| ("outputClaimToHeaders", &one.header));
        let error = |(field, name): (&'static str, &String)| match name.to_ascii_lowercase().as_str() {
            "host" | "x-forwarded-client-cert" => Some((field, format!("{name} is reserved; choose another header"))),
            name => Some((field, header_name::check(name).err()?)),
        };
        of_tokens.chain(of_payload).filter(|(_, name)| !name.is_empty()).chain(of_claims).filter_map(error).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(rule: &str) -> RequestAuthenticationSpec {
        serde_saphyr::from_str(&format!("jwtRules: [{{{rule}}}]")).unwrap()
    }

    #[test]
    fn an_invalid_rule_is_refused_with_its_field() {
        for (rule, field, reason) in [
            ("audiences: [a]", "issuer", "needs an issuer"),
            ("jwks_uri: keys.test", "jwksUri", "https://"),
            ("issuer: a, jwks: '{}', jwksUri: 'https://a'", "jwks", "only one"),
            ("issuer: a, jwks: '{}'", "jwks", "not JSON of the form"),
            ("issuer: a, fromParams: [a, '']", "fromParams", "item 1 is empty"),
            ("issuer: a, fromHeaders: [{name: 'a b'}]", "fromHeaders", "not the name of a header"),
            ("issuer: a, outputPayloadToHeader: Content-Length", "outputPayloadToHeader", "cannot be changed"),
            ("issuer: a, outputClaimToHeaders: [{header: Host, claim: a}]", "outputClaimToHeaders", "reserved"),
        ] {
            let [error] = spec(rule).validation_errors().try_into().unwrap();
            assert!(error.0 == format!("spec.jwtRules[0].{field}") && error.1.contains(reason), "{error:?}");
        }
    }

    #[test]
    fn a_rule_that_can_never_have_keys_is_valid_with_a_warning() {
        for (rule, warnings) in [("issuer: a", 1), ("jwksUri: 'http://[::1]/'", 1), ("issuer: 'http://10.0.0.1'", 0)] {
            assert_eq!(
                (spec(rule).validation_errors().len(), spec(rule).key_problems().count()),
                (0, warnings),
                "{rule}"
            );
        }
    }

    #[test]
    fn an_issuer_alone_means_discovery_and_a_location_replaces_the_defaults() {
        let rule = spec("issuer: 'https://a.test/', fromCookies: [id, id]").rules().remove(0);
        assert_eq!(rule.keys, KeySource::Discovery("https://a.test/.well-known/openid-configuration".into()));
        assert_eq!(rule.locations, [TokenLocation::Cookie("id".into())]);
    }
}
