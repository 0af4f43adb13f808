//! Gives a request with several tokens one identity, so that policies and the application speak of the same user.

use std::{rc::Rc, sync::Arc};

use isthmus_http::RequestHead;
use isthmus_mesh::request::claims::Claims;

use super::{
    Rejection,
    location::{Place, with_hyphens},
    provider::Verified,
};

/// The accepted tokens of a request, with their places. The first is its identity.
#[derive(Default)]
pub(super) struct Tokens<'a>(Vec<(&'a Place, Arc<Verified>)>);

impl<'a> Tokens<'a> {
    /// Orders tokens by their rules, the required ones first. Fails if an issuer vouches for two subjects.
    pub(super) fn new(mut tokens: Vec<(&'a Place, Arc<Verified>)>) -> Result<Self, Rejection> {
        tokens.sort_by_key(|(_, token)| (!token.provider.rule.required, token.provider.rank));
        for (index, (_, token)) in tokens.iter().enumerate() {
            let earlier = || tokens.iter().take(index).map(|(_, earlier)| earlier);
            let is_new_subject = !earlier().any(|earlier| is_same_principal(token, earlier));
            let conflicts = |earlier: &Verified| has_same(token, earlier, "iss") && !are_both_demanded(token, earlier);
            if is_new_subject && earlier().any(|earlier| conflicts(earlier)) {
                return Err(Rejection::SeveralSubjects);
            }
        }
        Ok(Self(tokens))
    }

    pub(super) fn into_vec(self) -> Vec<(&'a Place, Arc<Verified>)> {
        self.0
    }

    pub(super) fn claims(&self) -> Vec<Arc<Claims>> {
        self.0.iter().map(|(_, token)| Arc::clone(&token.claims)).collect()
    }

    /// Takes the tokens out of a request unless their rules forward them, and sets the output headers.
    pub(super) fn apply(&self, head: &mut Rc<RequestHead>) {
        let Some((_, identity)) = self.0.first() else { return };
        let head = Rc::make_mut(head);
        self.0.iter().for_each(|(place, token)| place.clear(head, token.provider.rule.forwards_token));
        for (index, (_, token)) in self.0.iter().enumerate() {
            let is_same_user = || token.claims.text("sub").is_some() && is_same_principal(token, identity);
            if index > 0 && !is_same_user() && !are_both_demanded(token, identity) {
                continue;
            }
            // A header stays empty if the token of its first rule lacks the claim. A later token must not fill the gap.
            let earlier = || self.0.iter().take(index).flat_map(|(_, earlier)| earlier.provider.outputs());
            for (name, value) in &token.headers {
                if !head.headers.contains(name) && !earlier().any(|taken| taken == with_hyphens(name)) {
                    head.headers.append(name, value.as_bytes());
                }
            }
        }
    }
}

fn has_same(one: &Verified, other: &Verified, claim: &str) -> bool {
    one.claims.text(claim) == other.claims.text(claim)
}

fn is_same_principal(one: &Verified, other: &Verified) -> bool {
    has_same(one, other, "iss") && has_same(one, other, "sub")
}

/// Returns true if the configuration asks for both tokens, such as one of a user and one of a device.
fn are_both_demanded(one: &Verified, other: &Verified) -> bool {
    one.provider.rule.required && other.provider.rule.required && one.provider.rank != other.provider.rank
}
