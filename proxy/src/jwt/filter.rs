//! Checks the requirements of a filter `jwt_authn`. Each set of its providers is an [`Authenticator`], and this file only
//! combines their results.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use isthmus_http::RequestHead;
use isthmus_mesh::{
    model::filter::{JwtAuthentication, JwtRequirement},
    request::claims::Claims,
};
use isthmus_runtime::wall_clock::unix_ms;

use super::{
    Authenticator, Failure, KeyStore, Rejection, is_preflight, keys::Keys, location::Place, provider::Verified,
};

type Accepted<'a> = Vec<(&'a Place, Arc<Verified>)>;

/// A filter with the keys and caches of its providers. All workers share it.
pub(crate) struct JwtFilter {
    settings: Arc<JwtAuthentication>,
    sets: Vec<Option<Authenticator>>,
    /// The headers that only this filter may set.
    outputs: BTreeSet<String>,
}

impl JwtFilter {
    /// Keys that the store does not have yet are fetched from now on.
    pub(crate) fn new(settings: &Arc<JwtAuthentication>, store: &KeyStore) -> Self {
        let sets: Vec<_> = settings.provider_sets.iter().map(|rules| Authenticator::new(rules, store)).collect();
        let outputs = sets.iter().flatten().flat_map(|set| &set.outputs).cloned().collect();
        Self { settings: Arc::clone(settings), sets, outputs }
    }

    /// Returns the names of the fields that an application may take for an output header or for a verified token.
    pub(crate) fn vouched_fields(&self) -> Vec<String> {
        let places = self.sets.iter().flatten().flat_map(|set| set.places.keys());
        let of_tokens = places.filter_map(|place| match place {
            Place::Header(name) => Some(name.clone()),
            Place::Cookie(_) => Some("cookie".to_owned()),
            Place::Parameter(_) => None,
        });
        self.outputs.iter().cloned().chain(of_tokens).collect()
    }

    /// Verifies the tokens in `received`, and changes `head` as their providers say. Returns the claims for the dynamic
    /// metadata, with their keys. It waits only if a key is missing.
    pub(crate) async fn authenticate(
        &self,
        requirements: &[&JwtRequirement],
        received: &RequestHead,
        head: &mut RequestHead,
    ) -> Result<Vec<(String, Arc<Claims>)>, Rejection> {
        self.outputs.iter().for_each(|name| head.headers.remove_spellings(name));
        if self.settings.bypasses_preflight && is_preflight(received) {
            return Ok(vec![]);
        }
        let mut check = Check { sets: &self.sets, head: received, outdated: vec![] };
        let mut accepted = check.all(requirements.iter().copied());
        if !check.outdated.is_empty() {
            join_all(std::mem::take(&mut check.outdated).into_iter().map(Keys::refetch)).await;
            accepted = check.all(requirements.iter().copied());
        }
        let accepted = accepted?;
        for (place, token) in &accepted {
            place.clear(head, token.provider.rule.forwards_token);
        }
        let mut payloads = vec![];
        for (_, token) in &accepted {
            for (name, value) in &token.headers {
                if !head.headers.contains(name) {
                    head.headers.append(name, value.as_bytes());
                }
            }
            payloads.extend(token.provider.rule.payload_key.clone().map(|key| (key, Arc::clone(&token.claims))));
        }
        Ok(payloads)
    }
}

/// The check of one request.
struct Check<'a> {
    sets: &'a [Option<Authenticator>],
    head: &'a RequestHead,
    /// The key sets whose next version may change the result.
    outdated: Vec<&'a Keys>,
}

impl<'a> Check<'a> {
    fn one(&mut self, requirement: &JwtRequirement) -> Result<Accepted<'a>, Rejection> {
        match requirement {
            JwtRequirement::Nothing => Ok(vec![]),
            JwtRequirement::Token(set) => self.tokens(*set),
            JwtRequirement::Any(alternatives) => self.any(alternatives),
            JwtRequirement::All(parts) => self.all(parts.iter()),
            JwtRequirement::AllowMissing(inner) => match self.one(inner) {
                Err(Rejection::Missing) => Ok(vec![]),
                result => result,
            },
            JwtRequirement::AllowFailed(inner) => Ok(self.one(inner).unwrap_or_default()),
        }
    }

    fn tokens(&mut self, set: usize) -> Result<Accepted<'a>, Rejection> {
        let Some(Some(authenticator)) = self.sets.get(set) else { return Err(Rejection::UnknownIssuer) };
        match authenticator.verify_tokens(self.head, Some(unix_ms() / 1000)) {
            Ok(tokens) => Some(tokens.into_vec()).filter(|tokens| !tokens.is_empty()).ok_or(Rejection::Missing),
            Err(Failure { rejection, outdated }) => {
                self.outdated.extend(outdated);
                Err(rejection)
            }
        }
    }

    fn all<'r>(&mut self, parts: impl Iterator<Item = &'r JwtRequirement>) -> Result<Accepted<'a>, Rejection> {
        let mut accepted = vec![];
        for part in parts {
            accepted.extend(self.one(part)?);
        }
        Ok(accepted)
    }

    fn any(&mut self, alternatives: &[JwtRequirement]) -> Result<Accepted<'a>, Rejection> {
        let first_own = self.outdated.len();
        let mut reported = Rejection::Missing;
        for alternative in alternatives {
            let of_failed = first_own..self.outdated.len();
            match self.one(alternative) {
                Ok(accepted) => {
                    // The request need not wait for the keys of the alternatives that it does not use.
                    self.outdated.drain(of_failed);
                    return Ok(accepted);
                }
                // As in Envoy, the client learns the fault of its token, and not that other providers do not know it.
                Err(Rejection::Missing | Rejection::UnknownIssuer) if reported != Rejection::Missing => {}
                Err(rejection) => reported = rejection,
            }
        }
        Err(reported)
    }
}
