//! Says why a single-active service is not served, or may have two writers, and what to do about it.

use isthmus_dashboard::{
    api::overview::ProblemKind::{self, NoActiveCluster, StandbyOpen, TwoPrimaries},
    summary::internal::ClusterProblem,
};
use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    single_active::{Arbiter, Doubt, Facts},
    statement::single_active::Phase,
};

use super::limits::MAX_DECISIONS;

/// What one cluster knows of one service.
pub(super) struct Situation<'a> {
    pub(super) service: &'a ServiceName,
    pub(super) cluster: &'a ClusterName,
    pub(super) arbiter: &'a Arbiter,
    pub(super) facts: &'a Facts,
    pub(super) has_unmeshed_endpoints: bool,
    pub(super) store_error: Option<&'a str>,
}

impl Situation<'_> {
    pub(super) fn problems(&self) -> Vec<ClusterProblem> {
        let Self { service, cluster, arbiter, facts, .. } = *self;
        // The record outlives an application that was removed, which no client misses.
        if facts.policy.is_none() && !facts.has_service && !facts.members.values().any(|member| member.has_service) {
            return vec![];
        }
        let mut problems = self.second_primaries();
        problems.extend(self.open_standbys());
        if arbiter.record().active == *cluster {
            problems.extend(self.why_closed());
        } else {
            problems.extend(self.why_unreachable().or_else(|| self.handed_over()));
        }
        if let Some(error) = self.store_error {
            let text = format!("{cluster} cannot store the active cluster of {service}, so switchovers wait: {error}");
            problems.push(self.problem(ProblemKind::Degraded, cluster, text, "check its disk or its API server"));
        }
        problems
    }

    pub(super) fn beyond_limit(&self) -> ClusterProblem {
        let Self { service, cluster, .. } = *self;
        let text = format!(
            "{service} gets no active cluster, because {MAX_DECISIONS} services of {} have one, which is the limit",
            service.namespace()
        );
        let remedy = "deleted services count too; list them with `isthmus switchover`, and end their mode with --end";
        self.problem(NoActiveCluster, cluster, text, remedy)
    }

    /// Tells how to end a mode for which no policy asks any more.
    pub(super) fn without_policy(&self) -> Option<String> {
        let mut reports = self.facts.members.values().filter_map(|member| member.report.as_ref());
        let has_policy = self.facts.policy.is_some() || reports.any(|report| report.has_policy);
        (!has_policy).then(|| {
            format!(
                "no policy has singleActive for it any more; to let all clusters serve it, run {}",
                self.command("--end")
            )
        })
    }

    fn second_primaries(&self) -> Vec<ClusterProblem> {
        let Self { service, cluster, arbiter, facts, .. } = *self;
        let active = &arbiter.record().active;
        let mut problems = vec![];
        let ready = arbiter.ready_clusters(facts);
        if ready.len() > 1 {
            let ready = Vec::from_iter(ready.iter().map(ClusterName::as_str)).join(" and ");
            let text = format!("{service} has ready endpoints in {ready}, so {active} stays active");
            problems.push(self.problem(TwoPrimaries, active, text, "check whether the database has two primaries"));
        }
        let overruled = arbiter.decision().and_then(|decision| decision.overruled.as_ref());
        if let Some(overruled) = overruled.filter(|_| active == cluster) {
            let text = format!(
                "two clusters became active for {service} without knowing of each other; {overruled} was overruled, and may \
                 have writes that the others lack"
            );
            let confirm = self.command(&format!("--to {active} --force"));
            let remedy =
                format!("compare the data, make sure that only {active} has a primary, and then run {confirm}");
            problems.push(self.problem(TwoPrimaries, overruled, text, &remedy));
        }
        problems
    }

    fn open_standbys(&self) -> Vec<ClusterProblem> {
        let Self { service, cluster, arbiter, facts, .. } = *self;
        let mut problems = vec![];
        for (peer, member) in &facts.members {
            let is_fenced = facts.manager_fences && facts.is_dead(peer);
            if arbiter.is_serving() && member.is_serving(peer) && !is_fenced {
                let text = format!(
                    "{peer} has not confirmed that it has closed {service}, so its own clients may write there"
                );
                let remedy =
                    "start its control plane and federation member, or stop its server; eject it if it is lost";
                problems.push(self.problem(StandbyOpen, peer, text, remedy));
            }
            if member.has_service && member.report.is_none() && member.view.is_none() && !member.is_unreachable() {
                let text = format!("{peer} exports {service}, but does not enforce singleActive");
                problems.push(self.problem(StandbyOpen, peer, text, "upgrade it, and let the policy apply there"));
            }
        }
        if self.has_unmeshed_endpoints {
            let text = format!("{service} has endpoints without a proxy in {cluster}, which refuse no local client");
            problems.push(self.problem(StandbyOpen, cluster, text, "add these pods to the mesh"));
        }
        if let Some(unclosed) = self.unclosed().filter(|_| arbiter.record().active != *cluster) {
            let text = format!("{cluster} is a standby of {service}, but {unclosed}");
            problems.push(self.problem(StandbyOpen, cluster, text, "restart or delete these pods"));
        }
        problems
    }

    /// Explains why this cluster does not serve, although the record names it.
    fn why_closed(&self) -> Option<ClusterProblem> {
        let Self { service, cluster, arbiter, facts, .. } = *self;
        if let Some(doubt) = arbiter.doubt(facts).filter(|_| facts.may_decide && !arbiter.is_serving()) {
            let force = self.command(&format!("--to {cluster} --force"));
            let mut text = format!("{cluster} does not serve {service}, because {doubt}");
            let mut remedy = format!("if its server has the data and no other cluster serves it, run {force}");
            match doubt {
                Doubt::Undecided => {
                    text = format!("{cluster} is the initial cluster of {service}, but lacks the Service");
                    remedy = "apply the Service there, or name another initialCluster".into();
                }
                Doubt::Expelled => {
                    remedy = format!("let it join again; only if no cluster of that mesh serves it, run {force}")
                }
                _ => {}
            }
            return Some(self.problem(NoActiveCluster, cluster, text, &remedy));
        }
        match &arbiter.record().phase {
            Phase::Serving => None,
            Phase::Closing { to } => {
                let heard = facts.members.get(to).and_then(|member| member.decision());
                let has_heard = heard.is_some_and(|decision| decision.record == *arbiter.record());
                let unheard = (!has_heard).then(|| format!("{to} has not heard of it"));
                let reason =
                    unheard.or_else(|| self.unclosed()).unwrap_or_else(|| format!("{cluster} has not confirmed"));
                let text = format!("the switchover of {service} to {to} waits, because {reason}");
                let abort = self.command("--abort");
                let remedy =
                    format!("take it back with {abort}, or run {}", self.command(&format!("--to {to} --force")));
                Some(self.problem(NoActiveCluster, cluster, text, &remedy))
            }
            Phase::Holding { from } => Some(self.unfinished(facts.members.contains_key(from).then_some(from))),
        }
    }

    /// The old cluster reports a switchover until its end, because the new one says nothing before it has heard of the handover.
    fn handed_over(&self) -> Option<ClusterProblem> {
        match &self.arbiter.record().phase {
            Phase::Holding { from } if from == self.cluster => Some(self.unfinished(Some(from))),
            _ => None,
        }
    }

    /// Reports that the new cluster holds connections. `way_back` is the old cluster, if the switchover can return to it.
    fn unfinished(&self, way_back: Option<&ClusterName>) -> ClusterProblem {
        let service = self.service;
        let active = &self.arbiter.record().active;
        let text = format!("the switchover of {service} to {active} is unfinished, and connections are held");
        let mut remedy = format!("promote the server and run {}", self.command(&format!("--to {active}")));
        if let Some(from) = way_back {
            remedy += &format!(", or return to {from} with {}", self.command("--abort"));
        }
        self.problem(NoActiveCluster, active, text, &remedy)
    }

    fn why_unreachable(&self) -> Option<ClusterProblem> {
        let Self { service, arbiter, facts, .. } = *self;
        let active = &arbiter.record().active;
        let member = facts.members.get(active);
        let state = match member {
            // No path leads from a witness to any cluster.
            Some(member) if member.is_unreachable() && facts.has_gateway => "is unreachable",
            Some(member) if member.has_service => return None,
            _ if !facts.may_decide => return None,
            _ if arbiter.decision_in_force().is_none() => "no cluster of that name exports it (check initialCluster)",
            Some(_) => "does not export it",
            None => "is not in the mesh",
        };
        let mut text = format!("{active} is the active cluster of {service}, and {state}");
        if let Some(awaited) = arbiter.awaited_witnesses(facts).filter(|awaited| !awaited.is_empty()) {
            let awaited = Vec::from_iter(awaited.into_iter().map(ClusterName::as_str)).join(", ");
            text += &format!("; its manager is followed once {awaited} finds it dead too");
        }
        let ready = arbiter.ready_clusters(facts);
        let next = ready.iter().find(|other| *other != active).map_or("CLUSTER", ClusterName::as_str);
        let remedy = format!("if it stays so, run {}", self.command(&format!("--to {next} --force")));
        Some(self.problem(NoActiveCluster, active, text, &remedy))
    }

    /// Names the proxies that may have connections. Their reports count only at the replica of control that decides.
    fn unclosed(&self) -> Option<String> {
        let names = self.arbiter.unclosed(self.facts).join(", ");
        (self.facts.may_decide && !names.is_empty()).then(|| {
            format!(
                "these proxies have not confirmed that they are closed, and may be down or older than 0.4.0: {names}"
            )
        })
    }

    fn command(&self, options: &str) -> String {
        format!("`isthmus switchover {}.{} {options}`", self.service.name(), self.service.namespace())
    }

    fn problem(&self, kind: ProblemKind, cluster: &ClusterName, text: String, remedy: &str) -> ClusterProblem {
        let service = Some(self.service.to_string());
        ClusterProblem { kind, cluster: Some(cluster.to_string()), service, text, remedy: remedy.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::{
        single_active::Member,
        statement::single_active::{Record, Term},
    };

    use super::*;

    /// Returns the problems that a cluster reports after east has handed the service over to west.
    fn after_handover(cluster: &str) -> Vec<ClusterProblem> {
        let cluster: ClusterName = cluster.parse().unwrap();
        let phase = Phase::Holding { from: "east".parse().unwrap() };
        let record = Record { term: Term { forced: 0, step: 2 }, active: "west".parse().unwrap(), phase };
        let mut arbiter = Arbiter::new(cluster.clone(), 1);
        arbiter.learn(&record.into());
        let mut member = Member::default();
        member.has_service = true;
        let mut facts = Facts::default();
        facts.members = ["east", "west", "north"].map(|name| (name.parse().unwrap(), member.clone())).into();
        facts.members.remove(&cluster);
        let situation = Situation {
            service: &"shop/db".parse().unwrap(),
            cluster: &cluster,
            arbiter: &arbiter,
            facts: &facts,
            has_unmeshed_endpoints: false,
            store_error: None,
        };
        situation.problems().into_iter().filter(|problem| problem.kind == NoActiveCluster).collect()
    }

    #[test]
    fn both_ends_of_a_handover_report_the_same_unfinished_switchover() {
        let of_old = after_handover("east");

        assert_eq!(of_old.len(), 1);
        assert!(of_old[0].remedy.contains("return to east"), "{of_old:?}");
        assert_eq!(of_old, after_handover("west"));
        assert_eq!(after_handover("north"), []);
    }
}
