//! The issuer's side of a join: it creates the token, checks the request and adds the new member to the log.

use std::{sync::Arc, time::Duration};

use isthmus_base::trust;
use isthmus_types::name::ClusterName;
use isthmus_wire::{
    federation::{JoinRequest, JoinResponse, MemberRecord},
    signing,
};
use prost::Message;
use rustls_pki_types::CertificateDer;
use tokio::time::Instant;

use super::{NEW_TOKEN_REMEDY, unix_now};
use crate::{
    error::Refusal,
    member::Member,
    raft::state_machine::StateMachine,
    state::{Blob, Command, Generation, MembershipChange, State},
    token::{self, Token},
};

/// Issues a join token for a cluster, and returns it as text.
///
/// # Errors
/// Fails if this member belongs to no mesh or has no address, if the name is invalid, or if there is no quorum.
pub async fn issue_token(member: &Member, cluster: &str, ttl: Duration) -> Result<String, Refusal> {
    if !member.is_joined() {
        return Err(Refusal::not_joined());
    }
    cluster.parse::<ClusterName>().map_err(|error| Refusal::new(error.to_string(), "choose another name"))?;
    if cluster == member.cluster() {
        let error = format!("{cluster} is the cluster that issues the token");
        return Err(Refusal::new(error, "name the cluster that is to join"));
    }
    let issuer = member.cluster().to_owned();
    let record = member.local_record(&issuer, 0);
    if record.addresses.is_empty() {
        let error = format!("{issuer} has no address for other clusters, so its token could not be redeemed");
        let remedy = "expose the gateways of this cluster (on a machine: `isthmus host start --advertise HOST`), or \
                      create the token in a cluster whose gateways are exposed";
        return Err(Refusal::new(error, remedy));
    }
    let id = token::to_hex(&token::random_bytes(8)?);
    let secret = token::random_bytes(32)?;
    let expires = unix_now() + ttl.as_secs();
    let hash = token::hash_secret(&secret);
    member
        .change_membership(MembershipChange::IssueToken { id: id.clone(), cluster: cluster.to_owned(), hash, expires })
        .await?;
    let token = Token {
        mesh: member.mesh(),
        cluster: cluster.to_owned(),
        id,
        secret: Blob(secret),
        addresses: record.addresses,
        roots: record.roots.into_iter().map(Blob).collect(),
        trust_domain: record.trust_domain,
        issuer,
        expires,
    };
    Ok(token.encode())
}

/// Compares the clock of a joining cluster with the local one.
///
/// # Errors
/// Fails if they differ so much that one cluster would refuse the new certificates of the other.
pub fn check_clock(headers: &tonic::metadata::MetadataMap) -> Result<(), Refusal> {
    let seconds = headers.get(super::CLOCK_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    let Some(skew) = seconds.and_then(|seconds| isthmus_base::wall_clock::Skew::between(seconds, unix_now())) else {
        return Ok(());
    };
    let error = format!("the clock of the joining cluster is {skew} that of the token's issuer");
    Err(Refusal::new(error, "synchronise both clocks, then join again"))
}

/// Admits a cluster that redeems a token of this member.
///
/// # Errors
/// Fails if [`check_request`] does, if the token was used already, or if there is no quorum.
pub async fn admit_joiner(member: &Arc<Member>, request: JoinRequest) -> Result<JoinResponse, Refusal> {
    let machine = member.state_machine().ok_or_else(Refusal::not_joined)?;
    machine.with_state(|state| check_request(state, member.cluster(), &member.mesh(), &request, unix_now()))?;
    write_join(member, machine, request).await
}

/// Checks a join request before anything is written. `now` is in Unix seconds.
///
/// # Errors
/// Fails if the token is unknown, expired, for another cluster or from another issuer, if its secret is wrong, or if
/// the new cluster has the same certificate authority as a member.
pub fn check_request(
    state: &State,
    local_cluster: &str,
    mesh: &str,
    request: &JoinRequest,
    now: u64,
) -> Result<(), Refusal> {
    if request.mesh != mesh {
        let error = format!("the token is for mesh {:?}, and this member belongs to {:?}", request.mesh, mesh);
        return Err(Refusal::new(error, "use a token of this mesh"));
    }
    let token = state.token(&request.token_id).ok_or_else(|| {
        Refusal::new(format!("token {} is not known to this mesh", request.token_id), NEW_TOKEN_REMEDY)
    })?;
    if token.cluster != request.cluster {
        let error = format!("the token is for cluster {}, not for {}", token.cluster, request.cluster);
        return Err(Refusal::new(error, NEW_TOKEN_REMEDY));
    }
    if token.issuer != local_cluster {
        let error = format!("the token was issued by {}, not by {}", token.issuer, local_cluster);
        return Err(Refusal::new(error, "send the request to the cluster that issued it"));
    }
    if token.hash != token::hash_secret(&request.secret) {
        return Err(Refusal::new("the token's secret is wrong", NEW_TOKEN_REMEDY));
    }
    signing::verify_join_request(request).map_err(|error| {
        Refusal::new(error.to_string(), "sign the request with the federation key that it contains")
    })?;
    if token.redeemed_by.is_none() && state.revoked_by(&request.token_id).is_some() {
        return Err(Refusal::new("the token was revoked", NEW_TOKEN_REMEDY));
    }
    if token.expires < now {
        return Err(Refusal::new("the token has expired", NEW_TOKEN_REMEDY));
    }
    if request.trust_domain != format!("{}.{mesh}", request.cluster) || request.cluster == local_cluster {
        let error = format!("{} is not the trust domain of cluster {}", request.trust_domain, request.cluster);
        return Err(Refusal::new(error, "configure the new cluster with the domain of this mesh"));
    }
    if !request.knows_generations && !Generation::of(state.membership_history()).id.is_empty() {
        let error = format!(
            "this federation was restored from a backup, which the release of {} does not know",
            request.cluster
        );
        return Err(Refusal::new(error, "upgrade that cluster first, then join again with the same token"));
    }
    if !request.knows_takeovers && state.takeovers().next().is_some() {
        let error = format!("this mesh has had a takeover, which the release of {} cannot verify", request.cluster);
        return Err(Refusal::new(error, "upgrade that cluster to 0.4.0 first, then join again with the same token"));
    }
    match state.members().find(|member| shares_ca_key(member, request)) {
        None => Ok(()),
        Some(member) => {
            let name = &request.cluster;
            let cluster = &member.cluster;
            let error = format!(
                "{name} and {cluster} have the same certificate authority, so each could issue certificates for the \
                 other's workloads"
            );
            let remedy =
                "give each cluster an intermediate certificate of its own (Secret cacerts); they may share the root";
            Err(Refusal::new(error, remedy))
        }
    }
}

/// Returns true if another cluster signs certificates with a key of the new one.
fn shares_ca_key(member: &MemberRecord, request: &JoinRequest) -> bool {
    let der = |root: &Vec<u8>| CertificateDer::from(root.clone());
    let member_roots: Vec<_> = member.roots.iter().map(der).collect();
    let is_shared = |root: &Vec<u8>| member_roots.iter().any(|other| trust::same_key(&der(root), other));
    member.cluster != request.cluster && !member.ejected && request.roots.iter().any(is_shared)
}

/// Returns the join entry for a request. The issuer has yet to countersign it.
#[must_use]
pub fn member_record(request: &JoinRequest, issuer: &str, raft_id: u64) -> MemberRecord {
    MemberRecord {
        cluster: request.cluster.clone(),
        federation_key: request.federation_key.clone(),
        roots: request.roots.clone(),
        addresses: request.addresses.clone(),
        raft_id,
        issuer: issuer.to_owned(),
        trust_domain: request.trust_domain.clone(),
        ..MemberRecord::default()
    }
}

async fn write_join(member: &Member, machine: &StateMachine, request: JoinRequest) -> Result<JoinResponse, Refusal> {
    let mut record = member_record(&request, member.cluster(), machine.with_state(State::next_raft_id));
    member.key.countersign_record(&mut record);
    let record = Blob(record.encode_to_vec());
    member.write(Command::Join { token: request.token_id.clone(), record }).await?;
    // The command is committed. This member may apply it a moment later.
    let deadline = Instant::now() + member.write_timeout();
    while Instant::now() < deadline {
        if let Some(response) = machine.with_state(|state| join_response(state, &request)) {
            return Ok(response);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let error = "the join is committed, but the issuer has not applied it yet";
    Err(Refusal::new(error, "run `isthmus join` with the same token again"))
}

/// Returns the response to a join request once the log has the new member. A repeated request with the same key gets
/// the same response.
#[must_use]
pub fn join_response(state: &State, request: &JoinRequest) -> Option<JoinResponse> {
    let redeemer = state.token(&request.token_id)?.redeemed_by.as_ref()?;
    let member = state.member(&request.cluster)?;
    if redeemer.0 != request.federation_key || member.federation_key != redeemer.0 {
        return None;
    }
    let history = state.membership_history().iter();
    Some(JoinResponse {
        raft_id: member.raft_id,
        members: state.members().cloned().collect(),
        membership_history: history.map(|command| serde_json::to_vec(command).unwrap_or_default()).collect(),
    })
}
