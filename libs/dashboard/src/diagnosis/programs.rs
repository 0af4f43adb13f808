//! Programs that keep crashing, and jobs that have failed. Their supervisor has waited for the failure to last.

use std::collections::BTreeMap;

use super::symptom::Symptom;
use crate::{
    api::{Program, ProgramState, overview::ProblemKind},
    state::State,
    words::{list, subject},
};

pub(super) fn symptoms(state: &State) -> Vec<Symptom> {
    let mut by_subject = BTreeMap::<_, Vec<_>>::new();
    for (cluster, program) in failing(state) {
        by_subject.entry((cluster, &program.service)).or_default().push(program);
    }
    by_subject.into_iter().filter_map(|((cluster, _), programs)| symptom(cluster, &programs)).collect()
}

/// Returns a sentence about the programs in the worst state; `None` if no program fails.
pub(crate) fn headline(state: &State) -> Option<String> {
    let worst = failing(state).map(|(_, program)| program.state).min()?;
    let in_state = || failing(state).filter(move |(_, program)| program.state == worst);
    let mut names: Vec<_> = in_state().map(|(_, program)| program.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    Some(format!("{} in {}.", describe(&names, worst), list(in_state().map(|(cluster, _)| cluster))))
}

fn failing(state: &State) -> impl Iterator<Item = (&str, &Program)> {
    let current = state.inventories().filter(|(cluster, _)| state.current(cluster).is_some());
    current.flat_map(|(cluster, inventory)| {
        let failing = inventory.programs.iter().take_while(|program| program.state <= ProgramState::Crashing);
        failing.map(move |program| (cluster.as_str(), program))
    })
}

fn describe(names: &[&str], state: ProgramState) -> String {
    match state {
        ProgramState::Failed => subject(names, "has failed", "have failed"),
        _ => subject(names, "keeps crashing", "keep crashing"),
    }
}

/// The programs are the copies of one service, or those without any service.
fn symptom(cluster: &str, programs: &[&Program]) -> Option<Symptom> {
    let (first, others) = programs.split_first()?;
    let mut text = format!("{} in {cluster}", describe(&[&first.name], first.state));
    text.extend(first.failure.as_ref().map(|failure| format!(" ({failure})")));
    if !others.is_empty() {
        let names: Vec<_> = others.iter().map(|program| program.name.as_str()).collect();
        text.push_str(&format!("; {} too", subject(&names, "fails", "fail")));
    }
    let mut symptom = Symptom::new(ProblemKind::ProgramFailing, text).cluster(cluster).after_ms(0);
    symptom.subject.service.clone_from(&first.service);
    Some(symptom.remedy(format!("read its output with `isthmus logs {} --cluster {cluster}`", first.name)))
}
