//! One rule with its keys: the tokens that it accepts, and what policies and the application learn of them.

use std::{ops::RangeInclusive, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_mesh::{
    jwt::JwtRule,
    request::claims::{Claims, dotted_claim},
};
use serde_json::Value;

use super::{Rejection, keys::Keys, location::with_hyphens, token::Token};

/// Seconds by which the clocks of issuer and proxy may differ, as in Envoy.
const DEFAULT_CLOCK_SKEW: u32 = 60;

/// A rule with its keys.
#[derive(Clone)]
pub(super) struct Provider {
    /// Its position among the rules of the workload.
    pub(super) rank: usize,
    pub(super) rule: Arc<JwtRule>,
    pub(super) keys: Arc<Keys>,
}

/// An accepted token.
pub(super) struct Verified {
    pub(super) provider: Provider,
    pub(super) claims: Arc<Claims>,
    /// The headers for the application.
    pub(super) headers: Vec<(String, String)>,
    validity: RangeInclusive<u64>,
    keys_version: u64,
}

impl Verified {
    /// Returns true if the token has not expired, and the keys are still those that verified it.
    pub(super) fn holds_at(&self, now: Option<u64>) -> bool {
        now.is_none_or(|now| self.validity.contains(&now))
            && self.provider.keys.current().is_some_and(|(_, version)| version == self.keys_version)
    }
}

impl Provider {
    pub(super) fn is_for(&self, token: &Token<'_>) -> bool {
        self.rule.issuer.is_empty() || self.rule.issuer == token.issuer()
    }

    /// Returns the names of the headers that the rule sets, in the form that stands for all their spellings.
    pub(super) fn outputs(&self) -> impl Iterator<Item = String> {
        let of_claims = self.rule.claim_headers.iter().map(|one| &one.header);
        self.rule.payload_header.iter().chain(of_claims).map(|name| with_hyphens(name))
    }

    /// Checks a token of this issuer, in Envoy's order.
    pub(super) fn verify(&self, token: &Token<'_>, now: Option<u64>) -> Result<Verified, Rejection> {
        let skew = u64::from(self.rule.clock_skew.unwrap_or(DEFAULT_CLOCK_SKEW));
        let validity = token.validity.start().saturating_sub(skew)..=token.validity.end().saturating_add(skew);
        match now {
            Some(now) if now < *validity.start() => return Err(Rejection::NotYetValid),
            Some(now) if now > *validity.end() => return Err(Rejection::Expired),
            _ => {}
        }
        if !self.rule.accepts_audiences(token.audiences()) {
            return Err(Rejection::Audience);
        }
        let (keys, keys_version) = self.keys.current().ok_or(Rejection::NoKeys)?;
        token.algorithm.verify(&keys, &token.key_id, token.signed, &token.signature)?;
        let claims = Arc::new(Claims::new(token.payload.clone(), &self.rule.space_delimited_claims));
        Ok(Verified { provider: self.clone(), claims, headers: self.headers(token), validity, keys_version })
    }

    fn headers(&self, token: &Token<'_>) -> Vec<(String, String)> {
        let JwtRule { payload_header, claim_headers, pads_payload, .. } = &*self.rule;
        let payload = payload_header.clone().map(|name| {
            let encoded = String::from_utf8_lossy(token.encoded_payload).into_owned();
            let padding = if *pads_payload { encoded.len().next_multiple_of(4) - encoded.len() } else { 0 };
            (name, encoded + &"=".repeat(padding))
        });
        let value = |name: &str| header_value(dotted_claim(&token.payload, name)?);
        let claims = claim_headers.iter().filter_map(|one| Some((one.header.clone(), value(&one.claim)?)));
        payload.into_iter().chain(claims).collect()
    }
}

/// Writes a claim as Envoy does. `None`: a header cannot carry it unchanged.
fn header_value(claim: &Value) -> Option<String> {
    let text = match claim {
        Value::Null => return None,
        Value::String(text) => text.clone(),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) if number.is_u64() => number.to_string(),
        Value::Number(number) => {
            let number = number.as_f64()?;
            let is_natural = number.fract() == 0.0 && (0.0..u64::MAX as f64).contains(&number);
            if is_natural { format!("{number:.0}") } else { format!("{number:.6}") }
        }
        Value::Array(_) | Value::Object(_) => STANDARD.encode(claim.to_string()),
    };
    // A server would read the subject " admin" as "admin".
    let is_intact = text.trim_ascii() == text && !text.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t');
    (is_intact && !text.is_empty()).then_some(text)
}
