//! The steps of a join as they were before a token could admit several clusters.

use std::time::Duration;

use isthmus_wire::federation::{JoinRequest, JoinResponse};

use crate::{
    error::Refusal,
    join::{
        internal::{check_claim, response_once_redeemed},
        issue_token_for,
    },
    member::Member,
    state::State,
};

/// Issues a join token for a cluster, and returns it as text.
///
/// # Errors
/// Fails if this member belongs to no mesh or has no address, if the name is invalid, or if there is no quorum.
pub async fn issue_token(member: &Member, cluster: &str, ttl: Duration) -> Result<String, Refusal> {
    issue_token_for(member, &cluster.parse()?, None, ttl).await
}

/// Checks a join request before anything is written. `now` is in Unix seconds.
///
/// # Errors
/// As [`check_claim`].
pub fn check_request(
    state: &State,
    local_cluster: &str,
    mesh: &str,
    request: &JoinRequest,
    now: u64,
) -> Result<(), Refusal> {
    check_claim(state, local_cluster, mesh, request, now).map(drop)
}

/// Returns the response to a join request once the log has the new member.
#[must_use]
pub fn join_response(state: &State, request: &JoinRequest) -> Option<JoinResponse> {
    response_once_redeemed(state, &request.token_id, request)
}
