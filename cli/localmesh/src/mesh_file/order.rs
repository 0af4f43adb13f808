//! Resolves `depends_on`, and sorts the programs into the order of their starts.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, bail, ensure};

use super::{
    format::{Condition, DependsOn, ProgramEntry},
    program::{Program, Stage},
    shapes::Shape,
    source::{Mistake, at, at_given},
};
use crate::supervisor::RestartPolicy;

/// `programs` has one program for each of the `entries`. They keep their order, except that each moves before those that
/// depend on it.
pub(super) fn sort(mut programs: Vec<Program>, entries: &[&ProgramEntry]) -> Result<Vec<Program>, Mistake> {
    let mut resolved = vec![];
    for entry in entries {
        resolved.push(at_given(&entry.depends_on, |depends_on| resolve(depends_on, &mut programs))?);
    }
    for (program, depends_on) in programs.iter_mut().zip(resolved) {
        program.depends_on = depends_on;
    }
    let mut remaining: Vec<_> = programs.into_iter().zip(entries).collect();
    let mut sorted: Vec<Program> = vec![];
    // Each program of this path depends on the next.
    let mut path: Vec<(Program, _)> = vec![];
    while let Some((program, entry)) = path.pop().or_else(|| (!remaining.is_empty()).then(|| remaining.remove(0))) {
        let names = || path.iter().map(|(other, _)| other.name.as_str()).chain([program.name.as_str()]);
        let ring: Vec<_> = names().skip_while(|name| !program.names_dependency(name)).collect();
        if let Some(first) = ring.first() {
            let reason = anyhow!("depends_on forms a ring, so nothing can start: {} → {first}", ring.join(" → "));
            return at(&entry.name, |_| Err(reason));
        }
        match remaining.iter().position(|(other, _)| program.names_dependency(&other.name)) {
            Some(position) => path.extend([(program, entry), remaining.remove(position)]),
            None => {
                at(&entry.command, |_| program.command.check_program(sorted.iter().any(|other| other.is_job)))?;
                sorted.push(program);
            }
        }
    }
    Ok(sorted)
}

/// Returns the stage that each named program must reach. Those whose completion is awaited become jobs.
fn resolve(depends_on: &DependsOn, programs: &mut [Program]) -> Result<BTreeMap<String, Stage>> {
    let conditions: BTreeMap<_, _> = match depends_on {
        Shape::Text(name) => [(name, None)].into(),
        Shape::List(names) => names.iter().map(|name| (name, None)).collect(),
        Shape::Map(map) => map.iter().map(|(name, on)| (name, on.as_ref().map(|on| on.0.condition))).collect(),
    };
    let mut stages = BTreeMap::new();
    for (name, condition) in conditions {
        if programs.iter().all(|program| program.name != *name) {
            let known: Vec<_> = programs.iter().map(|program| program.name.as_str()).collect();
            bail!("no program {name:?} in this file, only {}", known.join(", "));
        }
        for program in programs.iter_mut().filter(|program| program.name == *name) {
            match condition {
                Some(Condition::Healthy) => ensure!(
                    program.first_port().is_some(),
                    "{name} has no ports, so nothing shows that it is healthy; give it a port, or use service_started"
                ),
                Some(Condition::Completed) => {
                    let restart = *program.restart.get_or_insert(RestartPolicy::Never);
                    ensure!(
                        restart != RestartPolicy::Always,
                        "{name} always restarts, so it never completes; give it `restart: no` or `restart: on-failure`"
                    );
                    program.is_job = true;
                }
                Some(Condition::Started) | None => {}
            }
        }
        stages.insert(name.clone(), if condition == Some(Condition::Started) { Stage::Started } else { Stage::Ready });
    }
    Ok(stages)
}
