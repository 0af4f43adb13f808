//! The state of join tokens, and their revocation.
//!
//! Members of all releases have to apply the same log, so a revocation is not a command of its own. It is a token with
//! the id `revoked/<id>/<author>` and an empty hash, which no secret has. Only its issuer redeems a token, and the issuer
//! looks for such an entry first. A member's request to leave is such a token too, with the id `leave/<Raft id>`.

use std::cmp::Reverse;

use isthmus_wire::federation::TokenDetails;

use super::{Blob, Change, Command, MembershipChange, State, TokenRecord};

const REVOKED: &str = "revoked/";

fn departure_id(raft_id: u64) -> String {
    format!("leave/{raft_id}")
}

impl MembershipChange {
    /// Returns the change with which a member asks the operators to eject it.
    pub(crate) fn leave(cluster: &str, raft_id: u64) -> Self {
        Self::IssueToken { id: departure_id(raft_id), cluster: cluster.into(), hash: Blob(vec![]), expires: 0 }
    }

    /// Returns the change that revokes the token `id` for `cluster`.
    #[must_use]
    pub fn revoke_token(id: &str, cluster: &str, author: &str) -> Self {
        Self::IssueToken {
            id: format!("{REVOKED}{id}/{author}"),
            cluster: cluster.into(),
            hash: Blob(vec![]),
            expires: 0,
        }
    }
}

/// Returns the revoked token and the author, if `id` is that of a revocation.
pub(super) fn parse_revocation(id: &str) -> Option<(&str, &str)> {
    id.strip_prefix(REVOKED)?.split_once('/')
}

impl State {
    /// Updates the accounts of shared tokens with a command that has changed the membership.
    pub(super) fn account_for(&mut self, command: &Command, changes: &[Change]) {
        match (command, changes) {
            (Command::Join { token, .. }, _) => self.record_use(token),
            (Command::ChangeMembership { change }, [Change::Token(id)]) => match parse_revocation(id) {
                Some((revoked, _)) => self.record_revocation(revoked),
                None => self.record_sharing(id, change),
            },
            _ => None,
        };
    }

    fn record_revocation(&mut self, id: &str) -> Option<()> {
        let author = self.revoked_by(id);
        self.shared_tokens.account_mut(id)?.revoked_by = author;
        Some(())
    }

    /// Returns the tokens that no join names, whether or not they have expired.
    pub(crate) fn unused_tokens(&self) -> impl Iterator<Item = &TokenRecord> {
        self.tokens.values().filter(|token| token.redeemed_by.is_none() && !token.hash.0.is_empty())
    }

    /// Returns true if a member has asked to be ejected. Nobody else can ask in its name.
    pub(crate) fn is_leaving(&self, cluster: &str) -> bool {
        let member = self.member(cluster).filter(|member| !member.ejected);
        let request = member.and_then(|member| self.token(&departure_id(member.raft_id)));
        request.is_some_and(|request| request.issuer == cluster)
    }

    /// Returns who revoked a token, and in which cluster.
    #[must_use]
    pub fn revoked_by(&self, id: &str) -> Option<String> {
        if let Some(author) = self.shared_tokens.account(id).and_then(|account| account.revoked_by.clone()) {
            return Some(author);
        }
        let prefix = format!("{REVOKED}{id}/");
        let (entry, revocation) = self.tokens.range(prefix.clone()..).next()?;
        Some(format!("{} in {}", entry.strip_prefix(&prefix)?, revocation.issuer))
    }

    /// Returns the tokens without their hashes: open ones first, and then the latest. `now` is in Unix seconds.
    #[must_use]
    pub fn list_tokens(&self, now: u64) -> Vec<TokenDetails> {
        let issued = self.tokens.iter().filter(|(_, token)| !token.hash.0.is_empty());
        let latest = issued.filter(|(id, _)| self.shared_token(id).is_none_or(|shared| shared.id == **id));
        let mut tokens: Vec<_> = latest.map(|(id, token)| self.token_details(id, token, now)).collect();
        tokens.sort_by_key(|token| (token.state != "open", Reverse(token.expires_ms)));
        tokens
    }

    fn token_details(&self, id: &str, token: &TokenRecord, now: u64) -> TokenDetails {
        let revoked_by = self.revoked_by(id);
        let shared = self.shared_token(id);
        let max_clusters = shared.map_or(1, |shared| shared.max_clusters);
        let admitted = if shared.is_some() { self.admitted_by(id) } else { token.redeemed_by.is_some().into() };
        let state = match (&token.redeemed_by, &revoked_by) {
            (Some(_), _) => "used",
            (None, Some(_)) => "revoked",
            (None, None) if max_clusters == 0 => "withdrawn",
            (None, None) if admitted >= max_clusters => "used",
            (None, None) if token.expires < now => "expired",
            (None, None) => "open",
        };
        TokenDetails {
            id: id.to_owned(),
            cluster: token.cluster.clone(),
            issuer: token.issuer.clone(),
            expires_ms: token.expires.saturating_mul(1000),
            state: state.into(),
            revoked_by: revoked_by.unwrap_or_default(),
            admitted,
            max_clusters,
        }
    }
}
