//! Generates applications of many services from seeds, and runs them in simulated time through the real decisions of the
//! proxies and the real diagnosis.
//!
//! ```text
//! pages ──► trial ◄──► proxies ──► flows ──► status ──► verdict ──► report
//!             ▲
//!         deployment
//! ```
//!
//! | module | content |
//! | --- | --- |
//! | `model`, `generate`, `pages` | what a seed stands for, and its requests |
//! | `deployment`, `trial` | the pods with their faults, and the calls between them |
//! | `proxies`, `flows` | who picks the pod, and what it reports |
//! | `status`, `verdict` | what `isthmus status` says, and whether that is right |
//! | `score` | how many pages succeed |
//! | `outcome`, `report` | one application on all ways, and the figures of many |
//! | `recording` | the same applications on real proxies |

mod deployment;
mod flows;
mod generate;
mod model;
mod outcome;
mod pages;
mod proxies;
mod recording;
mod report;
mod score;
mod status;
#[cfg(test)]
mod tests;
mod trial;
mod verdict;

use std::{io, ops::Range, process::ExitCode};

use isthmus_dashboard::api::overview::Situation;

use self::{
    outcome::{Failure, Outcome, Subject},
    recording::{Plan, Recording},
};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The only subject that is measured, which is faster
    #[arg(long)]
    only: Option<Subject>,
    /// Print each application, its faults, and the status whenever that changes
    #[arg(long, conflicts_with = "json")]
    explain: bool,
    /// Print each application with its pages as a line of JSON, which `benches/applications/play` reads
    #[arg(long, conflicts_with_all = ["only", "explain", "judge"])]
    plan: bool,
    /// Judge the recordings of `benches/applications/play` on the standard input, instead of simulating
    #[arg(long, conflicts_with = "only")]
    judge: bool,
}

pub(crate) fn run(seeds: Range<u64>, options: &Options, is_json: bool) -> ExitCode {
    if options.plan {
        seeds.for_each(|seed| println!("{}", serde_json::json!(Plan::new(seed))));
        return ExitCode::SUCCESS;
    }
    let outcomes = match options {
        Options { judge: true, .. } => judge(options.explain),
        Options { explain: true, .. } => seeds.map(|seed| explain(seed, options.only)).collect(),
        _ => outcome::outcomes(seeds, options.only),
    };
    let status = outcomes.and_then(|outcomes| {
        if options.explain {
            // The stories were printed as they happened.
            Ok(ExitCode::SUCCESS)
        } else if is_json {
            println!("{:#}", serde_json::json!(outcomes));
            Ok(ExitCode::SUCCESS)
        } else {
            print_figures(&outcomes, options.judge)
        }
    });
    status.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}

/// Prints the report, and the figures that miss their limits. Recordings are compared with their simulation.
fn print_figures(outcomes: &[Outcome], are_recorded: bool) -> Result<ExitCode, Failure> {
    println!("{}", report::report(outcomes));
    let simulate = |recorded: &Outcome| Outcome::of(recorded.application.seed, None, &mut |_, _| {});
    let simulated: Option<Vec<_>> = are_recorded.then(|| outcomes.iter().map(simulate).collect()).transpose()?;
    if let Some(simulated) = &simulated {
        println!("\nThe same applications in the simulation:");
        report::FIGURES.iter().for_each(|figure| println!("{}", figure.describe(simulated)));
    }
    let misses: Vec<_> =
        report::FIGURES.iter().filter_map(|figure| figure.miss(outcomes, simulated.as_deref())).collect();
    misses.iter().for_each(|miss| eprintln!("error: {miss}"));
    Ok(if misses.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn judge(explains: bool) -> Result<Vec<Outcome>, Failure> {
    let mut outcomes = vec![];
    for recording in serde_json::Deserializer::from_reader(io::stdin().lock()).into_iter::<Recording>() {
        let recording =
            recording.map_err(|error| format!("the input is not the output of benches/applications/play: {error}"))?;
        let outcome = recording.outcome();
        if explains {
            let mut story = Story::begin(recording.seed);
            recording.readings.iter().for_each(|reading| story.tell(reading.at, &reading.situation));
            Story::end(&outcome);
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

fn explain(seed: u64, only: Option<Subject>) -> Result<Outcome, Failure> {
    let mut story = Story::begin(seed);
    Outcome::of(seed, only, &mut |at, situation| story.tell(at, situation)).inspect(Story::end)
}

/// Prints an application, each change of its status, and its outcome.
struct Story {
    last_status: String,
}

impl Story {
    fn begin(seed: u64) -> Self {
        println!("{}", generate::application(seed));
        Self { last_status: String::new() }
    }

    fn tell(&mut self, at: f64, situation: &Situation) {
        let mut status = situation.headline.clone();
        for problem in &situation.problems {
            status += &format!("\n          {:?} {:?}: {}", problem.level, problem.kind, problem.text);
        }
        if status != self.last_status {
            println!("{at:>4.0} s  {status}");
            self.last_status = status;
        }
    }

    fn end(outcome: &Outcome) {
        println!();
        outcome.verdict.iter().for_each(|verdict| println!("{verdict:.1?}"));
        outcome.scores.iter().for_each(|scores| println!("{scores:.1?}"));
    }
}
