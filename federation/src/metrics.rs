//! The metrics of a member, read at each scrape. Label values are names of members.

pub mod catalog;

use std::time::UNIX_EPOCH;

use isthmus_base::{
    certificate,
    metrics::{Format, Gauges, Pending, Pieces, Source, pieces},
    trust::TrustRoots,
};

use crate::{admin::PendingMember, member::Member};

/// The metrics `isthmus_federation_*` and `isthmus_trust_*`.
pub(crate) struct Metrics(pub(crate) PendingMember);

impl Source for Metrics {
    fn pieces(&self, format: Format) -> Pending<'_, Pieces> {
        let mut gauges = Gauges::default();
        let member = self.0.borrow().clone();
        // Before a cluster has joined, the lack of a quorum is no fault.
        if let Some(member) = member.filter(|member| member.is_joined()) {
            add_status(&mut gauges, &member);
            add_invalid_extensions(&mut gauges, &member);
            add_roots(&mut gauges, &member.identity.trust());
        }
        Box::pin(std::future::ready(pieces(gauges.families(), format)))
    }
}

fn add_status(gauges: &mut Gauges, member: &Member) {
    let status = member.status();
    gauges.set(&catalog::QUORUM, &[], status.quorum);
    gauges.set(&catalog::LEADER, &[], status.leader == member.cluster());
    gauges.set(&catalog::TERM, &[], status.term as f64);
    gauges.set(&catalog::APPLIED_INDEX, &[], status.applied as f64);
    let unused_tokens = member.with_state(|state| state.unused_tokens().count());
    gauges.set(&catalog::UNUSED_TOKENS, &[], unused_tokens.unwrap_or(0) as f64);
    for (role, clusters) in [("voter", &status.voters), ("learner", &status.learners)] {
        gauges.set(&catalog::MEMBERS, &[role], clusters.len() as f64);
        for cluster in clusters.iter().filter(|cluster| *cluster != member.cluster()) {
            gauges.set(&catalog::PEER_UP, &[cluster.as_str()], status.sessions.contains(cluster));
        }
    }
}

fn add_invalid_extensions(gauges: &mut Gauges, member: &Member) {
    for (cluster, count) in member.store.invalid_extensions() {
        gauges.set(&catalog::INVALID_EXTENSIONS, &[cluster.as_str()], count as f64);
    }
}

fn add_roots(gauges: &mut Gauges, trust: &TrustRoots) {
    for domain in trust.domains() {
        let labels = [domain.as_str()];
        let roots = trust.roots(domain);
        gauges.set(&catalog::TRUST_ROOTS, &labels, roots.len() as f64);
        let expiry = |root| certificate::validity(root).ok()?.1.duration_since(UNIX_EPOCH).ok();
        if let Some(last) = roots.iter().filter_map(expiry).max() {
            gauges.set(&catalog::TRUST_ROOT_EXPIRY, &labels, last.as_secs_f64());
        }
    }
}
