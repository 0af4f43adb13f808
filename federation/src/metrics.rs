//! The metrics of a member, read at each scrape. Label values are names of members.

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
    gauges.gauge("isthmus_federation_quorum", "1 while a leader and most voters are reachable.", &[], status.quorum);
    gauges.gauge("isthmus_federation_leader", "1 while this member leads.", &[], status.leader == member.cluster());
    gauges.gauge("isthmus_federation_term", "The Raft term.", &[], status.term as f64);
    gauges.gauge("isthmus_federation_applied_index", "The last applied entry of the log.", &[], status.applied as f64);
    for (role, clusters) in [("voter", &status.voters), ("learner", &status.learners)] {
        gauges.gauge("isthmus_federation_members", "Members.", &[("raft_role", role)], clusters.len() as f64);
        for cluster in clusters.iter().filter(|cluster| *cluster != member.cluster()) {
            let labels = [("cluster", cluster.as_str())];
            let is_up = status.sessions.contains(cluster);
            gauges.gauge("isthmus_federation_peer_up", "1 while a member is connected.", &labels, is_up);
        }
    }
}

fn add_invalid_extensions(gauges: &mut Gauges, member: &Member) {
    for (cluster, count) in member.store.invalid_extensions() {
        let help = "Extensions of statements that were dropped as invalid since the member started.";
        gauges.gauge("isthmus_federation_invalid_extensions", help, &[("cluster", cluster.as_str())], count as f64);
    }
}

fn add_roots(gauges: &mut Gauges, trust: &TrustRoots) {
    for domain in trust.domains() {
        let labels = [("trust_domain", domain.as_str())];
        let roots = trust.roots(domain);
        gauges.gauge("isthmus_trust_roots", "Trusted roots.", &labels, roots.len() as f64);
        let expiry = |root| certificate::validity(root).ok()?.1.duration_since(UNIX_EPOCH).ok();
        if let Some(last) = roots.iter().filter_map(expiry).max() {
            let help = "Unix time at which the last root of a trust domain expires.";
            gauges.gauge("isthmus_trust_root_expiry_timestamp_seconds", help, &labels, last.as_secs_f64());
        }
    }
}
