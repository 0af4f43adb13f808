//! Revokes join tokens. The issuer of a token enforces that, so a revocation succeeds only once the issuer has applied it.

use std::time::Duration;

use isthmus_types::statement::operation::validate_text;

use super::Member;
use crate::{
    config::WRITE_TIMEOUT,
    error::Refusal,
    state::{MembershipChange, TokenRecord},
};

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// A token that was just issued reaches this member within this time.
const REPLICATION_TIME: Duration = Duration::from_secs(2);

async fn wait_until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl Member {
    /// Revokes a token in the name of `author`. It may be repeated.
    ///
    /// # Errors
    /// Fails if the token is unknown or used, if its issuer cannot enforce the revocation, or if there is no quorum.
    pub(crate) async fn revoke_token(&self, id: &str, author: &str) -> Result<(), Refusal> {
        validate_text("the author", author).map_err(|error| Refusal::new(error.to_string(), "use a shorter name"))?;
        let is_known = || self.with_state(|state| state.token(id).is_some()).unwrap_or(true);
        let _ = tokio::time::timeout(REPLICATION_TIME, wait_until(is_known)).await;
        let TokenRecord { cluster, issuer, .. } = self.unused_token(id)?;
        if issuer != self.cluster() && !self.sessions.has_exchange(&issuer) {
            return Err(Refusal::new(
                format!("{issuer} issued token {id}, and it is not connected or its release cannot revoke tokens"),
                format!("revoke it in {issuer}, after an upgrade if necessary; the token stays valid until it expires"),
            ));
        }
        if !self.is_revoked(id) {
            self.change_membership(MembershipChange::revoke_token(id, &cluster, author)).await?;
        }
        tokio::time::timeout(WRITE_TIMEOUT, self.revocation_applied(id, &issuer)).await.map_err(|_| {
            let error =
                format!("the revocation is committed, but {issuer}, which issued the token, has not applied it yet");
            Refusal::new(error, "revoke it again to check")
        })?;
        tracing::info!(id, cluster, author, "a join token was revoked");
        self.unused_token(id).map(drop)
    }

    fn is_revoked(&self, id: &str) -> bool {
        self.with_state(|state| state.revoked_by(id).is_some()).unwrap_or(false)
    }

    async fn revocation_applied(&self, id: &str, issuer: &str) {
        wait_until(|| self.is_revoked(id)).await;
        let index = self.applied_by(self.cluster());
        wait_until(|| self.applied_by(issuer) >= index).await;
    }

    fn unused_token(&self, id: &str) -> Result<TokenRecord, Refusal> {
        match self.with_state(|state| state.token(id).filter(|token| !token.hash.0.is_empty()).cloned())? {
            None => Err(Refusal::new("this mesh has no token with this id", "`isthmus token list` shows the ids")),
            Some(TokenRecord { redeemed_by: Some(_), cluster, .. }) => Err(Refusal::new(
                format!("{cluster} has already joined with token {id}"),
                format!("`isthmus cluster eject {cluster}` removes it from the mesh"),
            )),
            Some(token) => Ok(token),
        }
    }
}
