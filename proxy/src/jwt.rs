//! Verifies the JSON Web Tokens of requests, as Envoy's `jwt_authn` does under Istio (`docs/security/jwt.md`).
//!
//! A request without a token passes, unless a rule requires one. Each token of a request must be accepted by a rule that
//! names its place.
//!
//! | module | purpose |
//! | --- | --- |
//! | `location` | finds tokens in headers, query and cookies, and removes them |
//! | `token`, `signature` | parses a token, and checks it against keys |
//! | `provider` | one rule with its keys: what it accepts, and the headers that it sets |
//! | `identity` | which of several tokens is the identity of a request, and which of them set headers |
//! | `filter` | the requirements of a filter `jwt_authn` that an EnvoyFilter inserts |
//! | `keys` | the key sets, and when they are fetched |
//! | `cache` | the tokens that were verified lately |
//! | `rejection` | the reasons for a refusal |

mod cache;
mod filter;
mod identity;
mod keys;
mod location;
mod provider;
mod rejection;
mod signature;
#[cfg(test)]
mod tests;
mod token;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use futures_util::future::join_all;
use isthmus_http::{Method, RequestHead};
use isthmus_mesh::{jwt::JwtRule, request::claims::Claims};
use isthmus_runtime::wall_clock::unix_ms;
use parking_lot::Mutex;

pub(crate) use self::filter::JwtFilter;
use self::{
    cache::Cache,
    identity::Tokens,
    keys::Keys,
    location::Place,
    provider::{Provider, Verified},
    token::Token,
};
pub use self::{keys::KeyStore, rejection::Rejection};

/// Tokens of one request. Each may cost the check of a signature.
const MAX_TOKENS: usize = 8;

/// The claims of each token of a request that passes. The first token is its identity.
pub type Authenticated = Result<Vec<Arc<Claims>>, Rejection>;

/// The rules that read one place, by the text that they expect before a token.
type Readers = BTreeMap<String, Vec<Provider>>;

/// The rules of one workload. All workers share it.
pub struct Authenticator {
    places: BTreeMap<Place, Readers>,
    required: Vec<Requirement>,
    /// The headers that only the proxy may set.
    outputs: BTreeSet<String>,
    cache: Mutex<Cache<Arc<Verified>>>,
}

/// A rule with `presence: REQUIRED`.
struct Requirement {
    rank: usize,
    /// Its places with this rule alone, each with a number of its own for the cache.
    places: Vec<(usize, Place, Readers)>,
}

/// A rejection, with the key sets whose next version may reverse it.
struct Failure<'a> {
    rejection: Rejection,
    outdated: Vec<&'a Keys>,
}

impl From<Rejection> for Failure<'_> {
    fn from(rejection: Rejection) -> Self {
        Self { rejection, outdated: vec![] }
    }
}

impl Authenticator {
    /// Returns `None` if there is no rule. Keys that the store does not have yet are fetched from now on.
    pub fn new<'a>(rules: impl IntoIterator<Item = &'a JwtRule>, store: &KeyStore) -> Option<Self> {
        let mut rules: Vec<_> = rules.into_iter().collect();
        // Istio's order decides between two rules that accept a token.
        rules.sort_by_key(|rule| &rule.issuer);
        let (mut places, mut outputs) = (BTreeMap::<_, Readers>::new(), BTreeSet::new());
        let mut required = vec![];
        // The numbers from 0 upwards are those of `places`.
        let mut cache_numbers = (0..usize::MAX).rev();
        for (rank, rule) in rules.iter().copied().enumerate() {
            let provider = Provider { rank, rule: Arc::new(rule.clone()), keys: store.keys(&rule.keys, rule.timeout) };
            for (place, prefix) in rule.locations.iter().map(Place::with_prefix) {
                places.entry(place).or_default().entry(prefix.into()).or_default().push(provider.clone());
            }
            if rule.required {
                let own = rule.locations.iter().map(Place::with_prefix).zip(&mut cache_numbers);
                let alone = |prefix: &str| Readers::from([(prefix.into(), vec![provider.clone()])]);
                let places = own.map(|((place, prefix), number)| (number, place, alone(prefix))).collect();
                required.push(Requirement { rank, places });
            }
            outputs.extend(provider.outputs());
        }
        (!rules.is_empty()).then(|| Self { places, required, outputs, cache: Mutex::default() })
    }

    /// Returns true if a rule has `presence: REQUIRED`.
    pub(crate) fn requires_token(&self) -> bool {
        !self.required.is_empty()
    }

    /// Returns true if an application may take a field with this name for an output header or for a verified token.
    pub(crate) fn vouches_for(&self, name: &str) -> bool {
        let name = location::with_hyphens(&name.to_ascii_lowercase());
        let is_read = |place: &Place| match place {
            Place::Header(own) => location::with_hyphens(own) == name,
            Place::Cookie(_) => name == "cookie",
            Place::Parameter(_) => false,
        };
        self.outputs.contains(&name) || self.places.keys().any(is_read)
    }

    /// Verifies the tokens of a request, and changes its head as the rules say. It waits only if a key is missing.
    pub(crate) async fn authenticate(&self, head: &mut Rc<RequestHead>) -> Authenticated {
        let now = || unix_ms() / 1000;
        match self.verify(head, Some(now())) {
            Ok(tokens) => Ok(self.apply(&tokens, head)),
            Err(Failure { rejection, outdated }) if outdated.is_empty() => Err(rejection),
            Err(Failure { outdated, .. }) => {
                join_all(outdated.into_iter().map(Keys::refetch)).await;
                self.authenticate_at(head, now())
            }
        }
    }

    /// Verifies and changes a request with the keys at hand, at a time in seconds since 1970.
    ///
    /// # Errors
    /// Says why a token is refused.
    pub fn authenticate_at(&self, head: &mut Rc<RequestHead>, now: u64) -> Authenticated {
        let tokens = self.verify(head, Some(now)).map_err(|failure| failure.rejection)?;
        Ok(self.apply(&tokens, head))
    }

    /// Judges an open stream by the head that its client sent. Its tokens may have expired since.
    ///
    /// # Errors
    /// Says why a token is refused.
    pub fn verify_again(&self, head: &RequestHead) -> Authenticated {
        let tokens = self.verify(head, None).map_err(|failure| failure.rejection)?;
        Ok(tokens.claims())
    }

    fn verify(&self, head: &RequestHead, now: Option<u64>) -> Result<Tokens<'_>, Failure<'_>> {
        if is_preflight(head) {
            return Ok(Tokens::default());
        }
        self.verify_tokens(head, now)
    }

    fn verify_tokens(&self, head: &RequestHead, now: Option<u64>) -> Result<Tokens<'_>, Failure<'_>> {
        let (mut tokens, mut rejections, mut outdated) = (vec![], vec![], vec![]);
        for (index, (place, readers)) in self.places.iter().enumerate() {
            for value in place.values(head) {
                match self.verify_value((index, readers), &value, now) {
                    Ok(token) => tokens.extend(token.map(|token| (place, token))),
                    Err(failure) => {
                        rejections.push(failure.rejection);
                        outdated.extend(failure.outdated);
                    }
                }
                if tokens.len() + rejections.len() > MAX_TOKENS {
                    return Err(Rejection::TooMany.into());
                }
            }
        }
        // Envoy reports the last bad token.
        if let Some(rejection) = rejections.pop() {
            return Err(Failure { rejection, outdated });
        }
        for requirement in &self.required {
            if !tokens.iter().any(|(_, token)| token.provider.rank == requirement.rank) {
                tokens.push(self.verify_required(requirement, head, now)?);
            }
        }
        Ok(Tokens::new(tokens)?)
    }

    /// Finds the token of a required rule among those that an earlier rule for the same place has accepted.
    fn verify_required<'a>(
        &self,
        requirement: &'a Requirement,
        head: &RequestHead,
        now: Option<u64>,
    ) -> Result<(&'a Place, Arc<Verified>), Failure<'a>> {
        let mut failure = Failure::from(Rejection::Missing);
        for (number, place, readers) in &requirement.places {
            for value in place.values(head) {
                match self.verify_value((*number, readers), &value, now) {
                    Ok(Some(token)) => return Ok((place, token)),
                    // The token of another issuer says nothing about this rule.
                    Ok(None) | Err(Failure { rejection: Rejection::UnknownIssuer, .. }) => {}
                    Err(own) => failure = own,
                }
            }
        }
        Err(failure)
    }

    fn verify_value<'a>(
        &self,
        (place, readers): (usize, &'a Readers),
        value: &[u8],
        now: Option<u64>,
    ) -> Result<Option<Arc<Verified>>, Failure<'a>> {
        let key = cache::key(place, value);
        let cached = self.cache.lock().find(&key);
        if let Some(token) = cached.filter(|token| token.holds_at(now)) {
            return Ok(Some(token));
        }
        let token = first_accepted(readers, value, now)?.map(Arc::new);
        if let Some(token) = &token {
            self.cache.lock().insert(key, Arc::clone(token), value.len());
        }
        Ok(token)
    }

    /// Replaces tokens and forged outputs by the true outputs, and returns the claims of the tokens.
    fn apply(&self, tokens: &Tokens<'_>, head: &mut Rc<RequestHead>) -> Vec<Arc<Claims>> {
        self.outputs.iter().for_each(|name| Rc::make_mut(head).headers.remove_spellings(name));
        tokens.apply(head);
        tokens.claims()
    }
}

/// Returns what the first rule that accepts a value makes of it. `None`: no rule takes it for a token.
fn first_accepted<'a>(readers: &'a Readers, value: &[u8], now: Option<u64>) -> Result<Option<Verified>, Failure<'a>> {
    let (mut of_form, mut of_rule, mut outdated) = (None, None, vec![]);
    for (prefix, providers) in readers {
        let Some(parsed) = location::after_prefix(value, prefix).map(Token::parse) else { continue };
        of_form = Some(parsed.as_ref().err().copied().unwrap_or(Rejection::UnknownIssuer));
        let Ok(token) = parsed else { continue };
        for provider in providers.iter().filter(|provider| provider.is_for(&token)) {
            let rejection = match provider.verify(&token, now) {
                Ok(verified) => return Ok(Some(verified)),
                Err(rejection) => rejection,
            };
            let may_be_new_key = rejection == Rejection::BadSignature && token.key_id.is_empty();
            if may_be_new_key || matches!(rejection, Rejection::NoKeys | Rejection::UnknownKey) {
                outdated.push(&*provider.keys);
            }
            of_rule = of_rule.or(Some(rejection));
        }
    }
    of_rule.or(of_form).map_or(Ok(None), |rejection| Err(Failure { rejection, outdated }))
}

/// Istio treats a CORS preflight request as one without a token.
fn is_preflight(head: &RequestHead) -> bool {
    let has = |name| !head.headers.text_of(name).is_empty();
    head.method == Method::OPTIONS && has("origin") && has("access-control-request-method")
}
