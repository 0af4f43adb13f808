//! Turns the answers of the clusters that a call may go to into findings.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    readiness::{Finding, Kind, Severity},
};

use super::{
    answer::{Admission, Answer, Demands, Outcome, Question},
    clauses::Clause,
    digest::VERSION,
    fault::{Fault, Subject},
    filters::{Limit, Reach},
    policies::{Policies, uncovered},
};

/// A question, with what is needed to judge its answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The question.
    pub question: Question,
    /// All clusters that the call may go to, in the order of their tiers.
    pub clusters: Vec<ClusterName>,
    /// Its cluster is the local one.
    pub(super) subject: Subject,
    pub(super) origin: Origin,
}

/// Who makes the call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A local workload makes it today. `in_use` is the first cluster, if no other shares its tier.
    Caller { in_use: Option<ClusterName> },
    /// A local standby would make it. `today` is the answer for the serving cluster's pods in their own cluster.
    Standby { today: Option<Answer> },
}

impl Probe {
    /// Returns the service of its findings.
    #[must_use]
    pub fn service(&self) -> &ServiceName {
        &self.subject.service
    }

    /// Returns the findings for the clusters that have answered.
    #[must_use]
    pub fn judge(&self, answers: &BTreeMap<ClusterName, Answer>) -> Vec<Finding> {
        let mut answered: Vec<_> = self.clusters.iter().filter_map(|cluster| answers.get_key_value(cluster)).collect();
        let is_usable = |answer: &&Answer| answer.version == VERSION && !answer.outcomes.is_empty();
        let mut usable = answered.iter().map(|(_, answer)| *answer).filter(is_usable);
        let admitting = usable.find(|answer| answer.admission() != Admission::Never);
        let reference = match &self.origin {
            Origin::Standby { today } => today.as_ref().filter(is_usable).or(admitting),
            Origin::Caller { in_use } => {
                // What the cluster in use refuses is not lost by a failover: the caller's right has been withdrawn.
                answered.retain(|(cluster, _)| in_use.as_ref() != Some(cluster));
                admitting.or(self.clusters.first().and_then(|first| answers.get(first)).filter(is_usable))
            }
        };
        answered.into_iter().flat_map(|(cluster, answer)| self.judge_one(cluster, answer, reference)).collect()
    }

    fn judge_one(&self, cluster: &ClusterName, answer: &Answer, reference: Option<&Answer>) -> Vec<Finding> {
        let mut subject = self.subject.clone();
        let reason = answer.accepted.as_deref().or(reference.and_then(|other| other.accepted.as_deref()));
        subject.accept_from(self.question.service.namespace(), reason);
        if subject.condition.callers_in.is_some() {
            subject.cluster = cluster.clone();
        } else if subject.condition.dependency.is_some() {
            subject.condition.dependency_in = Some(cluster.clone());
        }
        let assumed = if answer.is_assumed { ", with pods like those elsewhere," } else { "" };
        let server = format!("{} in {cluster}{assumed}", self.question.service);
        let caller = format!("{} from {}", subject.caller, self.subject.cluster);
        if answer.version != VERSION {
            return vec![subject.finding(&server, &Fault::other_version(cluster))];
        }
        if answer.is_cut {
            return vec![subject.finding(&format!("{server} may deny {caller}:"), &too_many_rules())];
        }
        let mut findings = vec![];
        for ((fault, is_whole), methods) in self.faults(cluster, answer, reference) {
            let verb = if fault.severity == Severity::Loss { "would" } else { "may" };
            let part = match is_whole {
                true if methods.len() == answer.outcomes.len() => String::new(),
                true => format!("the {} requests of ", methods.join(" and ")),
                false => "some calls of ".into(),
            };
            let port = self.question.port;
            findings.push(subject.finding(&format!("{server} {verb} deny {part}{caller} on port {port}:"), &fault));
        }
        let lower = answer.limits.iter().filter(|limit| reference.is_some_and(|other| is_lower(limit, other)));
        if let Some(limit) = lower.min().filter(|_| !answer.is_assumed) {
            subject.condition.above_per_minute = Some(limit.per_minute);
            findings.push(subject.finding(&format!("{server}, called by {caller},"), &limit.fault()));
        }
        findings
    }

    /// Returns each fault, with whether it meets all requests of its methods, and these methods.
    fn faults<'a>(
        &self,
        cluster: &ClusterName,
        answer: &'a Answer,
        reference: Option<&Answer>,
    ) -> BTreeMap<(Fault, bool), Vec<&'a str>> {
        let mut faults = BTreeMap::<_, Vec<_>>::new();
        for (method, outcomes) in &answer.outcomes {
            let today = reference.and_then(|reference| reference.outcomes.get(method));
            // Without its own pods' answer, a standby knows only that the call succeeds for the serving cluster.
            let today_counts = self.origin != Origin::Standby { today: None };
            let is_whole = outcomes.iter().all(Outcome::is_never);
            let is_refused_today = today.filter(|_| today_counts).is_some_and(|today| {
                today.iter().all(Outcome::is_never) || !is_whole && today.iter().any(Outcome::is_never)
            });
            let fault_of = |outcome: &Outcome| match outcome {
                Outcome::Never(refusal) if !is_refused_today => Some(refusal.fault(&self.question.caller, cluster)),
                Outcome::Depends(demands) if !answer.is_assumed => self.beyond_all(demands, today?, cluster),
                _ => None,
            };
            if let Some(fault) = outcomes.iter().filter_map(fault_of).min() {
                faults.entry((fault, is_whole)).or_default().push(method.as_str());
            }
        }
        faults
    }

    /// Demands are no fault if any pods make them today.
    fn beyond_all(&self, demands: &Demands, today: &BTreeSet<Outcome>, cluster: &ClusterName) -> Option<Fault> {
        let faults = today.iter().filter_map(|outcome| match outcome {
            Outcome::Yes => Some(self.beyond(demands, &Demands::default(), cluster)),
            Outcome::Depends(today) => Some(self.beyond(demands, today, cluster)),
            Outcome::Never(_) => None,
        });
        faults.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Says what a cluster demands of requests beyond what they meet today.
    fn beyond(&self, demands: &Demands, today: &Demands, cluster: &ClusterName) -> Option<Fault> {
        let fault = |kind, object: &str, reason: &str| {
            let remedy = format!("make {object} in {cluster} admit what the cluster in use admits");
            Fault::loss(kind, object, format!("{object} {reason}"), remedy)
        };
        if let Some(refusal) = demands.refusal.as_ref().filter(|_| today.refusal.is_none()) {
            return Some(refusal.fault(&self.question.caller, cluster));
        }
        let own = &demands.policies;
        let other = &today.policies;
        if own.whole.is_some() || other.whole.is_some() {
            return (own.whole != other.whole && *own != Policies::default()).then(too_many_rules);
        }
        if let Some(object) = demands.token.as_ref().filter(|_| today.token.is_none()) {
            return Some(fault(Kind::Token, object, "demands a token, and these calls need none today"));
        }
        let admits_as_much = |clauses: &BTreeSet<Clause>| {
            other.allow.values().any(|allowed| allowed.iter().all(|clause| clause.is_covered_by(clauses)))
        };
        if let Some((object, _)) = own.allow.iter().find(|(_, clauses)| !admits_as_much(clauses)) {
            return Some(fault(
                Kind::Authorization,
                object,
                "does not allow all paths, headers and claims that are allowed today",
            ));
        }
        // An ALLOW list names what callers use, while a further DENY rule usually names what they do not use.
        let object = uncovered(&own.deny, &other.deny).chain(uncovered(&own.custom, &other.custom)).next()?;
        Some(fault(Kind::Authorization, object, "has a rule that these calls do not meet today").with(Severity::Notice))
    }
}

fn too_many_rules() -> Fault {
    let reason = "its policies have too many rules for this caller to be compared";
    Fault::loss(Kind::Authorization, "", reason, "give all clusters the same policies, or try a drill")
        .with(Severity::Unchecked)
}

/// A limit on an unknown part of the requests says nothing, unless the same part has a higher limit today.
fn is_lower(limit: &Limit, today: &Answer) -> bool {
    let lowest = today.limits.iter().filter(|other| other.reach == limit.reach).map(|other| other.per_minute).min();
    lowest.map_or(limit.reach == Reach::Call, |lowest| limit.per_minute < lowest)
}
