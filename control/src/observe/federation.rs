//! The details of the local federation member, as the API shows them.

use isthmus_dashboard::{
    api::{Change, Federation, Member, MemberRole, Quorum, Token},
    summary::internal::ClusterProblem,
};
use isthmus_wire::federation::{FederationStatus, MemberDetails, MemberProblem, PeerDetails, TokenDetails};

pub(super) fn federation(details: &MemberDetails, clusters: &[isthmus_dashboard::Member]) -> Federation {
    let status = details.status.clone().unwrap_or_default();
    let members = details.peers.iter().map(|peer| {
        let cluster = clusters.iter().find(|cluster| cluster.name.as_str() == peer.cluster);
        member(peer, &status, cluster.map(|cluster| cluster.release.clone()).unwrap_or_default())
    });
    let changes = details.changes.iter().rev().filter(|change| change.at_ms > 0).map(|change| Change {
        revision: change.position,
        at_ms: change.at_ms,
        cluster: change.cluster.clone(),
        by: change.by.clone(),
        text: change.text.clone(),
    });
    Federation {
        leader: Some(status.leader.clone()).filter(|leader| !leader.is_empty()),
        term: status.term,
        revision: details.peers.iter().filter_map(|peer| peer.applied).fold(status.applied, u64::max),
        quorum: Quorum { voters: status.voters.len(), needed: status.voters.len() / 2 + 1, reached: status.quorum },
        members: members.collect(),
        tokens: details.tokens.iter().filter(|one| one.state == "open").map(|one| token(one, details)).collect(),
        changes: changes.collect(),
    }
}

pub(super) fn member_problem(problem: &MemberProblem) -> ClusterProblem {
    ClusterProblem {
        kind: serde_json::from_value(problem.kind.as_str().into()).unwrap_or_default(),
        cluster: Some(problem.cluster.clone()),
        service: None,
        text: problem.text.clone(),
        remedy: problem.remedy.clone(),
    }
}

fn member(peer: &PeerDetails, status: &FederationStatus, version: String) -> Member {
    Member {
        cluster: peer.cluster.clone(),
        role: match &peer.cluster {
            name if *name == status.leader => MemberRole::Leader,
            name if status.voters.contains(name) => MemberRole::Voter,
            _ => MemberRole::Learner,
        },
        operator: peer.operator,
        applied: peer.applied,
        connected: peer.connected,
        // A member of an earlier release tells only of an exclusion.
        problem: [&peer.problem, &peer.excluded].into_iter().find(|problem| !problem.is_empty()).cloned(),
        heard_ms: Some(peer.last_contact_ms).filter(|at_ms| *at_ms > 0),
        version,
        address: peer.addresses.join(", "),
    }
}

fn token(token: &TokenDetails, details: &MemberDetails) -> Token {
    // A member of any release names the token of a change only in its text. The id is random, so no wording matters.
    let issued = details.changes.iter().find(|change| change.kind == "token" && change.text.contains(&token.id));
    Token {
        id: token.id.clone(),
        for_cluster: Some(token.cluster.clone()).filter(|cluster| !cluster.is_empty()),
        issued_by: token.issuer.clone(),
        issued_ms: issued.map(|change| change.at_ms).filter(|at_ms| *at_ms > 0),
        expires_ms: token.expires_ms,
    }
}
