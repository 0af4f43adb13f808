//! Rejected policies that protect something. Their authors may believe that the protection is in force as written.

use super::symptom::Symptom;
use crate::{
    api::{ConfigObject, ConfigState, overview::ProblemKind},
    state::State,
};

pub(super) fn symptoms(state: &State) -> Vec<Symptom> {
    let symptoms = state.reporting().filter_map(|(cluster, summary)| {
        let rejected = summary.config.objects.iter().take_while(|object| object.state == ConfigState::Rejected);
        let mut policies = rejected.filter(|object| ConfigObject::may_protect(&object.kind));
        let ConfigObject { kind, name, note, faults, .. } = policies.next()?;
        let mut text = format!("{kind} {name} is rejected in {cluster}");
        text.extend(faults.first().map(|fault| format!(": {}", fault.reason)));
        text.extend(note.as_ref().map(|note| format!("; {note}")));
        if let more @ 1.. = policies.count() {
            text.push_str(&format!("; further rejected policies: {more}"));
        }
        let fix = faults.first().map(|fault| fault.fix.as_str()).filter(|fix| kind == "File" && !fix.is_empty());
        let fix = fix.unwrap_or("correct it");
        let remedy = format!("{fix}; `isthmus config --at {cluster}` lists the faults");
        Some(Symptom::new(ProblemKind::PolicyRejected, text).cluster(cluster.as_str()).remedy(remedy))
    });
    symptoms.collect()
}
