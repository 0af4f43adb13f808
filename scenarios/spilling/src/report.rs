//! Compares the three ways over many situations.

use std::{fmt, ops::Range, thread};

use serde::Serialize;

use crate::{
    situation::Situation,
    traffic,
    trial::{self, Score, Way},
};

/// There is room elsewhere if the oracle reaches this goodput.
const ROOM_FROM: f64 = 90.0;

#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    pub(crate) situation: Situation,
    pub(crate) isthmus: Score,
    pub(crate) never: Score,
    pub(crate) oracle: Score,
}

impl Outcome {
    fn of(seed: u64) -> Self {
        let situation = Situation::new(seed);
        let requests = traffic::requests(&situation);
        let run = |way| trial::run(&situation, &requests, way);
        Self { isthmus: run(Way::Isthmus), never: run(Way::Never), oracle: run(Way::Oracle), situation }
    }
}

/// Runs the situations of some seeds on all cores.
pub(crate) fn outcomes(seeds: Range<u64>) -> Vec<Outcome> {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let mut outcomes: Vec<_> = thread::scope(|scope| {
        let run = |first| seeds.clone().skip(first).step_by(threads).map(Outcome::of).collect::<Vec<_>>();
        let running: Vec<_> = (0..threads).map(|first| scope.spawn(move || run(first))).collect();
        running
            .into_iter()
            .flat_map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    outcomes.sort_by_key(|outcome| outcome.situation.seed);
    outcomes
}

/// The situations in which something has gone wrong, among those in which it could.
#[derive(Debug, Serialize)]
pub(crate) struct Figure {
    pub(crate) what: &'static str,
    pub(crate) seeds: Vec<u64>,
    pub(crate) among: usize,
    /// The percentage that fails the run.
    pub(crate) limit: Option<f64>,
}

impl Figure {
    fn percent(&self) -> f64 {
        100.0 * self.seeds.len() as f64 / self.among.max(1) as f64
    }

    pub(crate) fn holds(&self) -> bool {
        self.limit.is_none_or(|limit| self.percent() < limit)
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {} of {} ({:.1} %)", self.what, self.seeds.len(), self.among, self.percent())?;
        if !self.seeds.is_empty() {
            write!(formatter, ", such as the seeds {:?}", &self.seeds[..self.seeds.len().min(5)])?;
        }
        Ok(())
    }
}

pub(crate) fn figures(outcomes: &[Outcome]) -> [Figure; 3] {
    let figure = |what, limit, is_among: fn(&Outcome) -> bool, is_wrong: fn(&Outcome) -> bool| {
        let among = outcomes.iter().filter(|outcome| is_among(outcome));
        let seeds = among.clone().filter(|outcome| is_wrong(outcome)).map(|outcome| outcome.situation.seed).collect();
        Figure { what, seeds, among: among.count(), limit }
    };
    [
        figure(
            "over 10 points of goodput worse than spill: Never",
            Some(1.0),
            |_| true,
            |outcome| outcome.isthmus.goodput < outcome.never.goodput - 10.0,
        ),
        figure(
            "without a fault, over 5 % of the requests go abroad",
            Some(5.0),
            |outcome| outcome.situation.fault.is_none(),
            |outcome| outcome.isthmus.abroad > 5.0,
        ),
        figure(
            "with a fault and room elsewhere, over a tenth below the oracle",
            None,
            |outcome| outcome.situation.fault.is_some() && outcome.oracle.goodput >= ROOM_FROM,
            |outcome| outcome.isthmus.goodput < 0.9 * outcome.oracle.goodput,
        ),
    ]
}
