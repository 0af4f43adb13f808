//! Tokens that admit several clusters.
//!
//! Members of all releases have to apply the same log, in which a token admits one cluster. So no join entry names a
//! shared token. For each cluster, the issuer writes a single-use token with the id `<shared id>/<suffix>`, and redeems
//! that token. This module only keeps the accounts, and never decides whether a command is applied.
//!
//! Uses and revocations belong to the secret. They outlast a change of the limits, which is a new token with the same
//! secret, and a new generation.

use std::collections::BTreeMap;

use isthmus_wire::{
    federation::{SignedMembershipChange, TokenSharing},
    signing::{self, FederationKey},
};
use prost::Message;

use super::{Blob, Command, MembershipChange, State};

/// A shared token with its limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedToken {
    pub(crate) id: String,
    pub(crate) hash: Blob,
    /// Names and patterns, separated by commas.
    pub(crate) clusters: String,
    /// 0 if the token is withdrawn.
    pub(crate) max_clusters: u32,
    /// The expiry in Unix seconds.
    pub(crate) expires: u64,
    /// True if it follows the configuration of its issuer.
    pub(crate) is_configured: bool,
}

impl SharedToken {
    /// Returns the command with which `issuer` issues the token.
    pub(crate) fn sign(&self, mesh: &str, issuer: &str, key: &FederationKey) -> Command {
        let Self { id, hash, clusters, max_clusters, expires, is_configured } = self.clone();
        let change = MembershipChange::IssueToken { id, cluster: clusters, hash, expires };
        let mut signed = change.signed(mesh, issuer, key);
        let mut sharing = TokenSharing { max_clusters, configured: is_configured, signature: vec![] };
        key.sign_token_sharing(&signed, &mut sharing);
        signed.sharing = Some(sharing);
        Command::ChangeMembership { change: Blob(signed.encode_to_vec()) }
    }
}

/// What has happened to the secret of shared tokens.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Account {
    /// The latest token of each issuer.
    latest: BTreeMap<String, SharedToken>,
    pub(super) admitted: u32,
    pub(super) revoked_by: Option<String>,
}

/// The accounts of all shared tokens. They follow from the membership history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SharedTokens {
    /// The hash of each token's secret, by the token's id.
    hashes: BTreeMap<String, Blob>,
    accounts: BTreeMap<Blob, Account>,
}

impl SharedTokens {
    pub(super) fn account(&self, id: &str) -> Option<&Account> {
        self.accounts.get(self.hashes.get(id)?)
    }

    pub(super) fn account_mut(&mut self, id: &str) -> Option<&mut Account> {
        self.accounts.get_mut(self.hashes.get(id)?)
    }
}

impl State {
    /// Returns the latest token with the issuer and the secret of the shared token `id`.
    pub(crate) fn shared_token(&self, id: &str) -> Option<&SharedToken> {
        let token = self.token(id)?;
        self.shared_tokens.account(id)?.latest.get(&token.issuer).filter(|shared| shared.hash == token.hash)
    }

    /// Returns the hash of a token's secret, also for a shared token of an earlier generation.
    pub(crate) fn token_hash(&self, id: &str) -> Option<&Blob> {
        self.shared_tokens.hashes.get(id).or(self.token(id).map(|token| &token.hash))
    }

    /// Returns the number of clusters that the secret of a shared token has admitted.
    pub(crate) fn admitted_by(&self, id: &str) -> u32 {
        self.shared_tokens.account(id).map_or(0, |account| account.admitted)
    }

    /// Returns the tokens that follow the configuration of `issuer`, unless they are withdrawn or void.
    pub(crate) fn configured_tokens(&self, issuer: &str) -> Vec<SharedToken> {
        let tokens = self.shared_tokens.accounts.values().filter_map(|account| account.latest.get(issuer));
        let in_force = tokens.filter(|token| token.max_clusters > 0 && self.token(&token.id).is_some());
        in_force.filter(|token| token.is_configured).cloned().collect()
    }

    /// Records the token `id`, which `change` has just issued, if clusters share it.
    pub(super) fn record_sharing(&mut self, id: &str, change: &Blob) -> Option<()> {
        let signed = SignedMembershipChange::decode(change.0.as_slice()).ok()?;
        let sharing = signing::verified_token_sharing(&signed, &self.member(&signed.cluster)?.federation_key)?;
        let token = self.token(id)?;
        let shared = SharedToken {
            id: id.to_owned(),
            hash: token.hash.clone(),
            clusters: token.cluster.clone(),
            max_clusters: sharing.max_clusters,
            expires: token.expires,
            is_configured: sharing.configured,
        };
        self.shared_tokens.hashes.insert(id.to_owned(), shared.hash.clone());
        self.shared_tokens.accounts.entry(shared.hash.clone()).or_default().latest.insert(signed.cluster, shared);
        Some(())
    }

    /// Counts a join with the single-use token `id`, if the issuer of a shared token has derived it from that token.
    pub(super) fn record_use(&mut self, id: &str) -> Option<()> {
        let (shared_id, _) = id.split_once('/')?;
        if self.token(id)?.issuer == self.token(shared_id)?.issuer {
            let account = self.shared_tokens.account_mut(shared_id)?;
            account.admitted = account.admitted.saturating_add(1);
        }
        Some(())
    }
}
