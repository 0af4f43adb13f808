//! Says why a single-active service is not served, or may have two writers, and what to do about it.

use std::collections::BTreeSet;

use isthmus_dashboard::{
    api::ProblemKind::{self, NoActiveCluster, StandbyOpen, TwoPrimaries},
    summary::ReportedProblem,
};
use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    single_active::{Participant, Surroundings},
    statement::single_active::Phase,
};

/// What one cluster knows of one service.
pub(super) struct Situation<'a> {
    pub(super) service: &'a ServiceName,
    pub(super) cluster: &'a ClusterName,
    pub(super) participant: &'a Participant,
    pub(super) around: &'a Surroundings,
    pub(super) lost: &'a BTreeSet<ClusterName>,
    pub(super) has_unmeshed_endpoints: bool,
    pub(super) store_error: Option<&'a str>,
}

impl Situation<'_> {
    pub(super) fn problems(&self) -> Vec<ReportedProblem> {
        let Self { service, cluster, participant, around, .. } = *self;
        let active = &participant.record().active;
        let outage = if active == cluster { self.why_closed() } else { self.why_unreachable() };
        let mut problems = Vec::from_iter(outage);
        if around.ready.len() > 1 {
            let ready = Vec::from_iter(around.ready.iter().map(ClusterName::as_str)).join(" and ");
            let text = format!("{service} has ready endpoints in {ready}, so {active} stays active");
            problems.push(self.problem(TwoPrimaries, active, text, "check whether the database has two primaries"));
        }
        for (peer, _) in around.peers.iter().filter(|(peer, view)| view.is_none() && !self.lost.contains(*peer)) {
            let text = format!("{peer} exports {service}, but does not enforce singleActive");
            problems.push(self.problem(StandbyOpen, peer, text, "upgrade it, and let the policy apply there"));
        }
        if self.has_unmeshed_endpoints {
            let text = format!("{service} has endpoints without a proxy in {cluster}, which refuse no local client");
            problems.push(self.problem(StandbyOpen, cluster, text, "add these pods to the mesh"));
        }
        if let Some(unclosed) = self.unclosed().filter(|_| active != cluster) {
            let text = format!("{cluster} is a standby of {service}, but {unclosed}");
            problems.push(self.problem(StandbyOpen, cluster, text, "restart or delete these pods"));
        }
        if let Some(error) = self.store_error {
            let text = format!("{cluster} cannot store the active cluster of {service}, so switchovers wait: {error}");
            problems.push(self.problem(ProblemKind::Degraded, cluster, text, "check its disk or its API server"));
        }
        problems
    }

    /// Explains why this cluster does not serve, although it is active.
    fn why_closed(&self) -> Option<ReportedProblem> {
        let Self { service, cluster, participant, around, .. } = *self;
        let abort = self.command("--abort");
        let (text, remedy) = match &participant.record().phase {
            _ if around.may_decide && !participant.is_confirmed(around) && !participant.is_serving() => (
                format!(
                    "{cluster} does not serve {service} until it hears from {}",
                    participant.unanswered(around).join(", ")
                ),
                format!("if no other cluster serves it, run {}", self.command(&format!("--to {cluster} --force"))),
            ),
            Phase::Serving => return None,
            Phase::Closing { to } => {
                let unheard = (!participant.is_known_to(to, around)).then(|| format!("{to} has not heard of it"));
                let reason =
                    unheard.or_else(|| self.unclosed()).unwrap_or_else(|| format!("{cluster} has not confirmed"));
                (
                    format!("the switchover of {service} to {to} waits, because {reason}"),
                    format!("take it back with {abort}, or run {}", self.command(&format!("--to {to} --force"))),
                )
            }
            Phase::Holding { from } => (
                format!("the switchover of {service} from {from} to {cluster} is unfinished, and connections are held"),
                format!("promote the server and run {}, or run {abort}", self.command(&format!("--to {cluster}"))),
            ),
        };
        Some(self.problem(NoActiveCluster, cluster, text, &remedy))
    }

    fn why_unreachable(&self) -> Option<ReportedProblem> {
        let active = &self.participant.record().active;
        let state = if self.lost.contains(active) {
            "is unreachable"
        } else if self.around.may_decide && !self.around.peers.contains_key(active) {
            "no cluster of that name exports it (check initialCluster)"
        } else {
            return None;
        };
        let text = format!("{active} is the active cluster of {}, and {state}", self.service);
        let next = self.around.ready.first().map_or("CLUSTER", ClusterName::as_str);
        let remedy = format!("if it stays so, run {}", self.command(&format!("--to {next} --force")));
        Some(self.problem(NoActiveCluster, active, text, &remedy))
    }

    /// Names the proxies that may have connections. Their reports count only at the replica of control that decides.
    fn unclosed(&self) -> Option<String> {
        let names = self.participant.unclosed(self.around).join(", ");
        (self.around.may_decide && !names.is_empty()).then(|| {
            format!(
                "these proxies have not confirmed that they are closed, and may be down or older than 0.4.0: {names}"
            )
        })
    }

    fn command(&self, options: &str) -> String {
        format!("`isthmus switchover {}.{} {options}`", self.service.name(), self.service.namespace())
    }

    fn problem(&self, kind: ProblemKind, cluster: &ClusterName, text: String, remedy: &str) -> ReportedProblem {
        let service = Some(self.service.to_string());
        ReportedProblem { kind, cluster: Some(cluster.to_string()), service, text, remedy: remedy.to_owned() }
    }
}
