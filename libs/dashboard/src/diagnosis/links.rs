//! What is wrong between two clusters. Gateways describe what only they can see; the rest follows from their figures.

mod blame;

use std::collections::BTreeSet;

use isthmus_mesh::{internal::certificate_fault::CertificateFault, name::ClusterName};

use self::blame::Sighting;
use super::{symptom::Symptom, transit};
use crate::{
    api::{Health, LinkFinding, LinkState, overview::ProblemKind},
    state::State,
    summary::Peer,
    words::percent,
};

/// The part of lost packets from which a link is degraded. The alert `IsthmusLinkLossy` has the same.
const LOSSY_ABOVE: f64 = 0.02;
/// Below this loss, retransmissions neither fail requests nor move their median.
const HARMFUL_LOSS: f64 = 0.1;
/// Loss must last this long, because a burst of a few packets is a large part of those on a quiet link.
const LOSS_MS: u64 = 5000;
/// For this time after an outage, the figures of a link and of its requests still include the outage.
const AFTERMATH_MS: u64 = 10_000;

pub(super) fn symptoms(state: &State) -> Vec<Symptom> {
    let mut sightings = vec![];
    let members: BTreeSet<_> = state.names().collect();
    for (from, summary) in state.reporting() {
        // Observers of earlier releases report an offline machine as down.
        for (to, peer) in summary.status.peers.iter().filter(|(to, _)| !state.is_offline(to)) {
            let findings = peer.link.findings.iter().filter_map(|finding| of_finding(state, from, to, finding));
            let all =
                missing_path(state, from, to, peer).into_iter().chain(findings).chain(packet_loss(state, to, peer));
            let all = all.filter(|_| members.contains(to));
            sightings.extend(all.map(|symptom| Sighting { from, to, symptom }));
        }
    }
    blame::assign(state, sightings)
}

/// Returns true if the link may be what makes requests over it fail or wait.
pub(super) fn may_harm_requests(state: &State, peer: &Peer) -> bool {
    use ProblemKind::{Congested, Flapping, Other, RoundTripRose};
    // The gateways have worked around the other findings, which may last for weeks and must not hide an application.
    let is_harmful = |kind| matches!(kind, Flapping | Congested | RoundTripRose | Other);
    let has_heavy_loss = peer.link.loss_ratio.is_some_and(|ratio| ratio > HARMFUL_LOSS);
    !has_held(state, peer) || has_heavy_loss || peer.link.findings.iter().map(kind_of).any(is_harmful)
}

fn has_held(state: &State, peer: &Peer) -> bool {
    let is_recent = peer.link.since_ms.is_some_and(|since_ms| state.now_ms.abs_diff(since_ms) < AFTERMATH_MS);
    peer.link.state == LinkState::Up && matches!(peer.health, Health::Healthy | Health::Degraded) && !is_recent
}

/// A finding is about a link. It cannot claim another kind, such as one that takes the headline.
fn kind_of(finding: &LinkFinding) -> ProblemKind {
    let kind: ProblemKind = serde_json::from_value(finding.kind.as_str().into()).unwrap_or_default();
    if kind.degrades_link()
        || matches!(
            kind,
            ProblemKind::NotReplicating | ProblemKind::NoBbr | ProblemKind::GatewayBusy | ProblemKind::GatewayLeaving
        )
    {
        kind
    } else {
        ProblemKind::Other
    }
}

fn has_address(state: &State, cluster: &ClusterName) -> bool {
    state.membership.members.iter().any(|member| member.name == *cluster && !member.gateways.is_empty())
}

fn missing_path(state: &State, from: &ClusterName, to: &ClusterName, peer: &Peer) -> Option<Symptom> {
    if !peer.has_no_path() {
        return None;
    }
    // The failure detector has waited already.
    let symptom = |kind, text| Symptom::new(kind, text).after_ms(0);
    Some(if peer.is_refused_for(CertificateFault::UnknownRoot { cluster: to.as_str() }) {
        let text =
            format!("{to} has certificates of an unknown root: it was probably reinstalled, and has not joined again");
        symptom(ProblemKind::Reinstalled, text).remedy(format!(
            "create a token with `isthmus token create --cluster {to}`, and run `isthmus join` in {to}"
        ))
    } else if !has_address(state, to) {
        let remedy = if peer.health == Health::Unreachable && !has_address(state, from) {
            format!("neither cluster has an open port, so they need transit: {}", transit::remedy(state, [from, to]))
        } else {
            format!("{to} has no open port, so check that it is up and can dial the other clusters")
        };
        symptom(ProblemKind::NoPath, format!("{to}: {}", peer.why)).remedy(remedy)
    } else {
        symptom(ProblemKind::NoPath, format!("{to}: {}", peer.why)).remedy(format!(
            "check its east-west gateways and the network to them; if their address has changed, run `isthmus cluster \
             address {to} HOST:PORT`"
        ))
    })
}

fn of_finding(state: &State, from: &ClusterName, to: &ClusterName, finding: &LinkFinding) -> Option<Symptom> {
    let kind = kind_of(finding);
    let remedy = match kind {
        // Transit is the intended way between two clusters that only dial out.
        ProblemKind::Transit if !has_address(state, from) && !has_address(state, to) => return None,
        // Without its own member a cluster hears nobody through the federation, which is a problem of its own.
        ProblemKind::NotReplicating if *from == state.local && state.membership.federation.is_none() => return None,
        ProblemKind::NotReplicating | ProblemKind::TcpBlocked => {
            "allow TCP to the port of the east-west gateways in both clusters".into()
        }
        ProblemKind::UdpBlocked => "allow UDP to the port of the east-west gateways in both clusters".into(),
        ProblemKind::CannotDial => format!(
            "open the port of the east-west gateways of {to}; if their address has changed, run `isthmus cluster \
             address {to} HOST:PORT`"
        ),
        ProblemKind::LargePacketsLost => "correct the MTU of the network, or let ICMP pass".into(),
        ProblemKind::UdpThrottled => {
            format!("`isthmus link test {from} {to} --transport quic` measures what UDP carries")
        }
        ProblemKind::NoBbr => {
            let remedy = "let UDP pass between the east-west gateways, or run `modprobe tcp_bbr` on their nodes and \
                 restart them";
            // The link is as fast as any other for as long as it loses no packets.
            return Some(Symptom::new(kind, finding.message.clone()).remedy(remedy).notice());
        }
        ProblemKind::GatewayBusy => {
            let remedy = format!(
                "give the east-west gateways of {from} more CPU, or set `gateway.lanes=true` in {from} and {to}; \
                 heavy connections then use direct TCP, without the second encryption"
            );
            return Some(Symptom::new(kind, finding.message.clone()).remedy(remedy).notice());
        }
        ProblemKind::GatewayLeaving => {
            let remedy = format!(
                "if this lasts for minutes, check the new east-west gateways of {from} and their load balancer"
            );
            return Some(Symptom::new(kind, finding.message.clone()).remedy(remedy).notice());
        }
        _ => String::new(),
    };
    Some(Symptom::new(kind, finding.message.clone()).remedy(remedy))
}

fn packet_loss(state: &State, to: &ClusterName, peer: &Peer) -> Option<Symptom> {
    // A full queue drops packets, and the finding says why it is full.
    let is_explained = peer
        .link
        .findings
        .iter()
        .map(kind_of)
        .any(|kind| matches!(kind, ProblemKind::Congested | ProblemKind::UdpThrottled));
    let ratio = peer.link.loss_ratio.filter(|ratio| *ratio > LOSSY_ABOVE && !is_explained && has_held(state, peer))?;
    let text = format!("the link to {to} loses {} of its packets", percent(ratio.min(1.0)));
    Some(Symptom::new(ProblemKind::PacketLoss, text).after_ms(LOSS_MS))
}
