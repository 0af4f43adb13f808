//! The problems that clusters find themselves: those of their federation members and single-active services, and wrong clocks.

use isthmus_mesh::internal::certificate_fault::CertificateFault;

use super::symptom::Symptom;
use crate::{
    api::overview::ProblemKind,
    state::State,
    summary::{ClusterProblem, ClusterStatus},
};

pub(super) fn symptoms(state: &State) -> Vec<Symptom> {
    let mut reporting: Vec<_> = state.reporting().collect();
    // The first symptom of a subject gives the text, and no other cluster may replace that of the local one.
    reporting.sort_by_key(|(name, _)| **name != state.local);
    let mut symptoms = vec![];
    for (name, summary) in reporting {
        // The module `certificates` makes one symptom of all faults of an authority.
        let problems = summary.status.problems.iter().filter(|problem| !problem.is_authority_fault());
        symptoms.extend(problems.map(|problem| of_problem(state, name.as_str(), problem)));
        symptoms.extend(refused_certificates(name.as_str(), &summary.status));
    }
    // That two clocks differ says nothing new once some cluster knows which of them is wrong.
    let is_clock = |symptom: &Symptom| symptom.subject.kind == ProblemKind::WrongClock;
    if symptoms.iter().any(|symptom| is_clock(symptom) && symptom.subject.cluster.is_some()) {
        symptoms.retain(|symptom| !is_clock(symptom) || symptom.subject.cluster.is_some());
    }
    symptoms
}

fn of_problem(state: &State, reporter: &str, problem: &ClusterProblem) -> Symptom {
    // A cluster cannot claim a kind that hides the headline of an outage, and a later release may have more kinds.
    let kind = if problem.kind.is_reported() { problem.kind } else { ProblemKind::Degraded };
    let symptom = Symptom::new(kind, problem.text.clone());
    let symptom = symptom.remedy(&problem.remedy).seen_from(reporter);
    let symptom = match &problem.service {
        // Every switchover shows such symptoms for a moment.
        Some(service) => symptom.service(service),
        None => symptom.after_ms(0),
    };
    match state.names().find(|name| Some(name.as_str()) == problem.cluster.as_deref()) {
        Some(name) => symptom.cluster(name.as_str()),
        None if kind == ProblemKind::WrongClock => symptom,
        None => symptom.cluster(reporter),
    }
}

/// No summary arrives from a cluster whose clock is too far off for a handshake, but the error shows the clock.
fn refused_certificates(observer: &str, status: &ClusterStatus) -> Option<Symptom> {
    let mut refused = status.peers.iter().filter(|(_, peer)| peer.is_refused_for(CertificateFault::NotValidYet));
    let (name, _) = refused.next()?;
    let wrong = if status.peers.values().any(|peer| !peer.has_no_path()) {
        Some(name.as_str())
    } else {
        refused.next().map(|_| observer)
    };
    let text = match wrong {
        Some(wrong) => format!("the clock of {wrong} is so far off that certificates are refused as not valid yet"),
        None => format!("the clocks of {observer} and {name} differ so much that certificates are not valid yet"),
    };
    let mut symptom = Symptom::new(ProblemKind::WrongClock, text);
    symptom.subject.cluster = wrong.map(str::to_owned);
    Some(symptom.remedy("synchronise the clocks with NTP").seen_from(observer))
}
