//! Finds the end of a link that is at fault. Each gateway blames the far end, so a cluster behind a firewall would blame
//! all its neighbours.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::ClusterName;

use crate::{
    api::{LinkState, overview::ProblemKind},
    diagnosis::symptom::Symptom,
    state::State,
};

/// A symptom of a link, as one end sees it.
pub(super) struct Sighting<'a> {
    pub(super) from: &'a ClusterName,
    pub(super) to: &'a ClusterName,
    pub(super) symptom: Symptom,
}

/// The links of one cluster that have one kind of symptom, as either end sees it.
struct Links {
    count: usize,
    /// True if the cluster also has a working link without that kind.
    has_sound_one: bool,
}

struct Affected<'a>(BTreeMap<(ProblemKind, &'a ClusterName), Links>);

impl<'a> Affected<'a> {
    fn new(state: &State, sightings: &[Sighting<'a>]) -> Self {
        let mut far_ends = BTreeMap::<_, BTreeSet<_>>::new();
        for Sighting { from, to, symptom } in sightings.iter().filter(|one| is_of_network(one.symptom.subject.kind)) {
            far_ends.entry((symptom.subject.kind, *from)).or_default().insert(*to);
            far_ends.entry((symptom.subject.kind, *to)).or_default().insert(*from);
        }
        let affected = far_ends.into_iter().map(|((kind, cluster), far_ends)| {
            let mut peers = state.current(cluster).into_iter().flat_map(|summary| &summary.status.peers);
            let has_sound_one = peers.any(|(name, peer)| peer.link.state == LinkState::Up && !far_ends.contains(name));
            ((kind, cluster), Links { count: far_ends.len(), has_sound_one })
        });
        Self(affected.collect())
    }

    /// Returns true if more links of `suspect` have the kind than of `other`, and `other` has a working link without it.
    /// Without such a link, `other` may just as well be one of several clusters that have failed.
    fn is_at_fault(&self, kind: ProblemKind, suspect: &'a ClusterName, other: &'a ClusterName) -> bool {
        let both = self.0.get(&(kind, suspect)).zip(self.0.get(&(kind, other)));
        both.is_some_and(|(of_suspect, of_other)| of_suspect.count > of_other.count && of_other.has_sound_one)
    }
}

/// Gives each symptom its cluster. That is the far end, unless the other links show that the near end is at fault.
pub(super) fn assign(state: &State, sightings: Vec<Sighting<'_>>) -> Vec<Symptom> {
    let affected = Affected::new(state, &sightings);
    let mut of_far_ends = vec![];
    let mut of_near_ends = vec![];
    for Sighting { from, to, symptom } in sightings {
        let kind = symptom.subject.kind;
        if affected.is_at_fault(kind, from, to) {
            let symptom = symptom.introduced(&format!("several links of {from} have this fault"));
            let symptom = with_remedy_in(from, symptom);
            // The cluster and the observer of a problem are the two ends of its link.
            of_near_ends.push(symptom.cluster(from.as_str()).seen_from(to.as_str()));
            continue;
        }
        // The remedy of a cluster that cannot be dialled names that cluster already.
        let is_located = kind != ProblemKind::CannotDial && affected.is_at_fault(kind, to, from);
        let symptom = if is_located { with_remedy_in(to, symptom) } else { symptom };
        of_far_ends.push(symptom.cluster(to.as_str()).seen_from(from.as_str()));
    }
    // The first symptom of a subject gives the text, and that of a far end names only the cluster at fault.
    of_far_ends.extend(of_near_ends);
    of_far_ends
}

/// Returns true if the network of either end can cause the kind. A missing path has its own verdict in the assessment.
fn is_of_network(kind: ProblemKind) -> bool {
    use ProblemKind::{
        CannotDial, Flapping, LargePacketsLost, NotReplicating, PacketLoss, RoundTripRose, TcpBlocked, Transit,
        UdpBlocked, UdpThrottled,
    };
    let is_blocked = matches!(kind, UdpBlocked | TcpBlocked | NotReplicating | CannotDial | Transit);
    is_blocked || matches!(kind, UdpThrottled | LargePacketsLost | Flapping | PacketLoss | RoundTripRose)
}

fn with_remedy_in(cluster: &ClusterName, symptom: Symptom) -> Symptom {
    let protocol = match symptom.subject.kind {
        ProblemKind::UdpBlocked => "UDP",
        ProblemKind::TcpBlocked | ProblemKind::NotReplicating => "TCP",
        ProblemKind::CannotDial => {
            return symptom.remedy(format!("in {cluster}, let the east-west gateways connect to the other clusters"));
        }
        _ => return symptom,
    };
    symptom.remedy(format!("in {cluster}, allow {protocol} to and from the port of the east-west gateways"))
}
