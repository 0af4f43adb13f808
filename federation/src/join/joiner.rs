//! The new cluster's side of a join: it redeems a token at the issuer and becomes a member.

use std::{sync::Arc, time::Duration};

use isthmus_base::{grpc, trust::TrustRoots};
use isthmus_types::{
    name::{InvalidName, TrustDomain},
    statement::GatewayAddresses,
};
use isthmus_wire::federation::{JoinRequest, JoinResponse, MemberRecord};
use prost::Message;
use rustls_pki_types::CertificateDer;
use tokio::time::{Instant, timeout_at};

use super::{CLOCK_HEADER, NEW_TOKEN_REMEDY, unix_now};
use crate::{
    dialer::{DialErrors, Dialer},
    error::{Error, Refusal},
    member::{Member, MemberIdentity},
    state::{Blob, Command},
    token::Token,
};

/// The time to reach the issuer, which may be starting.
const JOIN_TIMEOUT: Duration = Duration::from_secs(8);
/// The words with which TLS refuses a certificate of another certificate authority.
const UNKNOWN_ROOT: &str = "is signed by no root";

/// What a token has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redeemed {
    /// The cluster has joined the mesh.
    Joined,
    /// The cluster was a member already, and has found the issuer again at the addresses in the token.
    Reconnected,
}

/// Joins a mesh by redeeming a token.
///
/// # Errors
/// Fails if the token is malformed, expired, or for another cluster or mesh, or if its issuer refuses it.
pub async fn redeem_token(member: &Arc<Member>, token_text: &str) -> Result<Redeemed, Refusal> {
    let token = Token::parse(token_text)?;
    let _guard = member.adoption_lock.lock().await;
    if member.is_joined() {
        return reconnect(member, &token).await;
    }
    check_token(member, &token)?;
    let response = send_join_request(member, &token).await?;
    let members =
        response.members.iter().map(|record| Blob(with_token_roots(record, &token).encode_to_vec())).collect();
    let membership_history = membership_history(&response).map_err(|error| {
        let error = format!("the mesh of {} runs a release that this one does not understand: {error}", token.issuer);
        Refusal::new(error, "install the release of the mesh here, then join again with the same token")
    })?;
    let identity = MemberIdentity { raft_id: response.raft_id, mesh: token.mesh, members, membership_history };
    let failed = |error: Error| {
        Refusal::new(format!("joined the mesh, but the member cannot start: {error}"), "see the log of the member")
    };
    member.adopt_identity(identity).await.map_err(failed)?;
    // The issuer may have moved since its own join, and its current addresses arrive only on a session.
    if let Some(issuer) = member.store.member(&token.issuer).filter(|issuer| issuer.addresses != token.addresses)
        && let Err(refusal) = member.store_address_hint(&issuer, token.addresses)
    {
        tracing::warn!(%refusal, "the addresses in the token are not dialled");
    }
    Ok(Redeemed::Joined)
}

/// Uses only the addresses of a token. The issuer has to show a certificate that this member trusts already.
async fn reconnect(member: &Member, token: &Token) -> Result<Redeemed, Refusal> {
    let is_for_this_member = token.mesh == member.mesh() && token.cluster == member.cluster();
    if is_for_this_member && member.follow_issuer(&token.issuer, &token.addresses).await {
        return Ok(Redeemed::Reconnected);
    }
    let remedy = "if another cluster has moved, give its address with `isthmus cluster address NAME HOST:PORT`; to join \
                  another mesh, move this member's state directory away, or on a machine run `isthmus host leave`";
    Err(Refusal::new(format!("this member already belongs to mesh {}", member.mesh()), remedy))
}

fn check_token(member: &Member, token: &Token) -> Result<(), Refusal> {
    if token.cluster != member.cluster() {
        let error = format!("the token is for cluster {}, and this is {}", token.cluster, member.cluster());
        return Err(Refusal::new(error, NEW_TOKEN_REMEDY));
    }
    let mesh = &member.config.common.mesh;
    if token.mesh != mesh.as_str() {
        let error = format!("the token is for mesh {}, and this cluster is configured for {mesh}", token.mesh);
        return Err(Refusal::new(error, "set `mesh:` in this cluster's configuration to the domain of the mesh"));
    }
    if token.expires < unix_now() {
        let error = format!(
            "the token has expired {} s ago, unless a clock is wrong",
            unix_now().saturating_sub(token.expires)
        );
        return Err(Refusal::new(error, NEW_TOKEN_REMEDY));
    }
    Ok(())
}

/// Decodes the membership history in a response.
///
/// # Errors
/// Fails if this release does not know a command in it.
pub fn membership_history(response: &JoinResponse) -> Result<Vec<Command>, serde_json::Error> {
    response.membership_history.iter().map(|command| serde_json::from_slice(command)).collect()
}

/// Adds the roots in the token to the issuer's join entry. The issuer may have replaced its CA since it joined, and the
/// token contains the roots that it uses now.
fn with_token_roots(record: &MemberRecord, token: &Token) -> MemberRecord {
    let mut record = record.clone();
    if record.cluster == token.issuer {
        let new: Vec<_> = token.roots.iter().map(|root| &root.0).filter(|root| !record.roots.contains(root)).collect();
        record.roots.extend(new.into_iter().cloned());
    }
    record
}

async fn send_join_request(member: &Member, token: &Token) -> Result<JoinResponse, Refusal> {
    let invalid =
        |error: InvalidName| Refusal::new(format!("the token contains an invalid name: {error}"), NEW_TOKEN_REMEDY);
    let domain: TrustDomain = token.trust_domain.parse().map_err(invalid)?;
    let roots = token.roots.iter().map(|root| CertificateDer::from(root.0.clone()));
    let dialer = Dialer::anonymous(TrustRoots::for_domain(&domain, roots), &domain).map_err(invalid)?;
    if token.addresses.is_empty() {
        return Err(Refusal::new("the token contains no address", NEW_TOKEN_REMEDY));
    }
    let addresses = GatewayAddresses::udp_and_tcp(token.addresses.clone());
    let errors = DialErrors::default();
    let request = join_request(member, token);
    let deadline = Instant::now() + JOIN_TIMEOUT;
    while let Ok(mut connection) = timeout_at(deadline, dialer.connect(&addresses, &errors)).await {
        let mut request = tonic::Request::new(request.clone());
        request.metadata_mut().insert(CLOCK_HEADER, unix_now().into());
        match connection.client.join(request).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) if status.code() == tonic::Code::FailedPrecondition => return Err(from_status(&status)),
            Err(status) => errors.insert(connection.carrier, &connection.address, grpc::error_chain(&status)),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let addresses = token.addresses.join(", ");
    let errors = errors.describe();
    if errors.contains(UNKNOWN_ROOT) {
        let error = format!(
            "the cluster at {addresses} has another root than the token names, so the token is of another mesh, or \
             older than that root ({errors})"
        );
        return Err(Refusal::new(error, NEW_TOKEN_REMEDY));
    }
    Err(Refusal::new(
        format!("{} does not respond at {addresses}: {errors}", token.issuer),
        "check that its gateway is running and can be reached from here, then join again",
    ))
}

fn join_request(member: &Member, token: &Token) -> JoinRequest {
    let record = member.local_record("", 0);
    let mut request = JoinRequest {
        mesh: token.mesh.clone(),
        cluster: token.cluster.clone(),
        token_id: token.id.clone(),
        secret: token.secret.0.clone(),
        federation_key: record.federation_key,
        roots: record.roots,
        addresses: record.addresses,
        trust_domain: record.trust_domain,
        proof: vec![],
        knows_generations: true,
        knows_takeovers: true,
    };
    member.key.sign_join_request(&mut request);
    request
}

/// Splits the message of a refused request into error and remedy.
fn from_status(status: &tonic::Status) -> Refusal {
    let (error, remedy) = status.message().rsplit_once("; ").unwrap_or((status.message(), ""));
    Refusal::new(error, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joiner_trusts_the_roots_in_the_token_and_those_of_the_issuers_join_entry() {
        let token = Token {
            mesh: "mesh.test".into(),
            cluster: "west".into(),
            issuer: "east".into(),
            id: String::new(),
            secret: Blob(vec![]),
            addresses: vec![],
            trust_domain: "east.mesh.test".into(),
            roots: vec![Blob(b"now".to_vec()), Blob(b"then".to_vec())],
            expires: 0,
        };
        let record = |cluster: &str| MemberRecord {
            cluster: cluster.into(),
            roots: vec![b"then".to_vec()],
            ..MemberRecord::default()
        };
        assert_eq!(with_token_roots(&record("east"), &token).roots, [b"then".to_vec(), b"now".to_vec()]);
        assert_eq!(with_token_roots(&record("south"), &token), record("south"));
    }
}
