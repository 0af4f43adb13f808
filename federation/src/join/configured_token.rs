//! Keeps a shared token in the log that has the join secret and the limits of this member's configuration.

use isthmus_base::membership::ClusterNames;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{issue::cluster_limit, secret::Credential};
use crate::{config::Fleet, error::Refusal, member::Member, state::SharedToken, token};

/// The expiry of a token without one: the first day of the year 9999, which every reader of dates can show.
const NEVER: u64 = 253_370_764_800;

/// Issues the token if the log lacks it, and withdraws those of earlier secrets. Returns `None` if the configuration
/// admits nobody.
pub(super) async fn reconcile(member: &Member) -> Result<Option<SharedToken>, Refusal> {
    let _guard = member.admission_lock.lock().await;
    let wanted = wanted_token(&member.config.fleet).await;
    let mut current = None;
    for token in member.with_state(|state| state.configured_tokens(member.cluster()))? {
        match &wanted {
            Ok(Some(wanted)) if wanted.hash == token.hash => current = Some(token),
            // A missing secret or an invalid limit also withdraws the token, so that no error leaves the mesh open.
            _ => {
                issue(member, SharedToken { max_clusters: 0, expires: 0, ..token }).await?;
            }
        }
    }
    let Some(wanted) = wanted? else { return Ok(None) };
    match current.filter(|current| *current == SharedToken { id: current.id.clone(), ..wanted.clone() }) {
        Some(current) => Ok(Some(current)),
        None => issue(member, wanted).await.map(Some),
    }
}

async fn wanted_token(fleet: &Fleet) -> Result<Option<SharedToken>, Refusal> {
    let Some(admit) = &fleet.admit else { return Ok(None) };
    let secret = Credential::read(fleet.secret.as_deref()).await?.into_secret()?;
    let names: ClusterNames = admit.clusters.join(",").parse()?;
    Ok(Some(SharedToken {
        id: String::new(),
        hash: token::hash_shared_secret(&secret.token_secret().0),
        clusters: names.to_string(),
        max_clusters: cluster_limit(&names, admit.max_clusters)?,
        expires: admit.expires.as_deref().map_or(Ok(NEVER), parse_time)?,
        is_configured: true,
    }))
}

fn parse_time(text: &str) -> Result<u64, Refusal> {
    let seconds = OffsetDateTime::parse(text, &Rfc3339).ok().and_then(|time| u64::try_from(time.unix_timestamp()).ok());
    seconds.ok_or_else(|| {
        Refusal::new(format!("{text:?} is not a time"), "write federation.admit.expires like 2027-01-31T18:00:00Z")
    })
}

async fn issue(member: &Member, token: SharedToken) -> Result<SharedToken, Refusal> {
    // A leader without a quorum would append every attempt, and commit them all later.
    if !member.status().quorum {
        let error = "the join secret or its limits have changed, and the federation has no quorum to record that";
        return Err(Refusal::new(error, "`isthmus federation status` names the missing voters"));
    }
    let token = SharedToken { id: token::random_id()?, ..token };
    member.write(token.sign(&member.mesh(), member.cluster(), &member.signing_key())).await?;
    member.wait_for_state(|state| state.token(&token.id).map(drop)).await?;
    tracing::info!(id = token.id, clusters = token.clusters, max = token.max_clusters, "a join secret has new limits");
    Ok(token)
}
