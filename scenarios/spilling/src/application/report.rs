//! The figures of many applications, and their breakdown.

use std::{collections::BTreeMap, fmt::Write as _};

use super::{
    model::{Application, Fault},
    outcome::Outcome,
};

/// There is room elsewhere if the oracle serves this percentage of the pages that call the faulty service.
const ROOM_FROM: f64 = 90.0;
/// An innocent service that is named in more readings than this is named for long.
const BRIEF_READINGS: usize = 10;
/// The percentage points by which a recording may be worse than a simulation that misses a limit itself.
const RECORDING_MARGIN: f64 = 10.0;
/// The seeds that are listed for a figure.
const EXAMPLES: usize = 12;

/// Something that holds for an application or not.
pub(super) struct Figure {
    what: &'static str,
    column: &'static str,
    /// True if it should hold.
    is_wanted: bool,
    /// The percentage that it must reach if it is wanted, and must stay below if it is not.
    limit: Option<f64>,
    /// `None`: the application does not count.
    test: fn(&Outcome) -> Option<bool>,
}

pub(super) const NAMED: Figure = Figure {
    what: "the headline names the faulty service within a minute, or within ten of its requests",
    column: "named",
    is_wanted: true,
    limit: Some(85.0),
    test: |outcome| outcome.verdict.as_ref()?.is_named_in_time(),
};
pub(super) const INNOCENT: Figure = Figure {
    what: "an innocent service is named as the cause",
    column: "innocent",
    is_wanted: false,
    limit: Some(5.0),
    test: |outcome| Some(outcome.verdict.as_ref()?.innocent.is_some()),
};
const LONG_INNOCENT: Figure = Figure {
    what: "  for over 10 s in all",
    column: "over 10 s",
    is_wanted: false,
    limit: None,
    test: |outcome| Some(outcome.verdict.as_ref()?.wrong_readings > BRIEF_READINGS),
};
pub(super) const NEAR_ORACLE: Figure = Figure {
    what: "with room elsewhere, pages succeed within a tenth of the oracle",
    column: "near oracle",
    is_wanted: true,
    limit: None,
    test: |outcome| {
        let scores = outcome.scores?;
        (scores.oracle.calling_pages? >= ROOM_FROM).then_some(scores.isthmus.pages >= 0.9 * scores.oracle.pages)
    },
};
const CALLING_NEAR_ORACLE: Figure = Figure {
    what: "  counting only the pages that call the faulty service",
    column: "calling pages",
    is_wanted: true,
    limit: None,
    test: |outcome| {
        let scores = outcome.scores?;
        let oracle = scores.oracle.calling_pages.filter(|oracle| *oracle >= ROOM_FROM)?;
        Some(scores.isthmus.calling_pages? >= 0.9 * oracle)
    },
};
pub(super) const HARM: Figure = Figure {
    what: "over 10 points worse than spill: Never",
    column: "worse",
    is_wanted: false,
    limit: Some(1.0),
    test: |outcome| outcome.scores.map(|scores| scores.isthmus.pages < scores.never.pages - 10.0),
};
pub(super) const FIGURES: [Figure; 6] = [NAMED, INNOCENT, LONG_INNOCENT, NEAR_ORACLE, CALLING_NEAR_ORACLE, HARM];

/// The applications for which a figure holds, among those that count.
pub(super) struct Share {
    count: usize,
    among: usize,
}

impl Share {
    pub(super) fn percent(&self) -> f64 {
        100.0 * self.count as f64 / self.among.max(1) as f64
    }
}

impl Figure {
    pub(super) fn share<'a>(&self, outcomes: impl IntoIterator<Item = &'a Outcome>) -> Share {
        let results: Vec<_> = outcomes.into_iter().filter_map(self.test).collect();
        Share { count: results.iter().filter(|holds| **holds).count(), among: results.len() }
    }

    pub(super) fn is_met(&self, outcomes: &[Outcome]) -> bool {
        self.limit.is_none_or(|limit| self.keeps(limit, outcomes))
    }

    fn keeps(&self, limit: f64, outcomes: &[Outcome]) -> bool {
        let share = self.share(outcomes);
        share.among == 0 || (share.percent() >= limit) == self.is_wanted
    }

    /// Returns a sentence if the figure misses its limit. For recordings, `simulated` has the same applications.
    pub(super) fn miss(&self, outcomes: &[Outcome], simulated: Option<&[Outcome]>) -> Option<String> {
        let (bound, margin) =
            if self.is_wanted { ("at least", -RECORDING_MARGIN) } else { ("below", RECORDING_MARGIN) };
        let limit = match simulated {
            // The limits are set for all applications. Only light ones run on real proxies, and few requests meet their faults.
            Some(simulated) if !self.is_met(simulated) => self.share(simulated).percent() + margin,
            _ => self.limit?,
        };
        let percent = self.share(outcomes).percent();
        (!self.keeps(limit, outcomes))
            .then(|| format!("the figure \"{}\" is {percent:.1} %, and must be {bound} {limit:.1} %", self.column))
    }

    /// Returns a line with the seeds to look at.
    pub(super) fn describe(&self, outcomes: &[Outcome]) -> String {
        let share = self.share(outcomes);
        let mut line = format!("{}: {} of {} ({:.1} %)", self.what, share.count, share.among, share.percent());
        let misses = outcomes.iter().filter(|outcome| (self.test)(outcome) == Some(!self.is_wanted));
        let seeds: Vec<_> = misses.map(|outcome| outcome.application.seed).take(EXAMPLES).collect();
        if !seeds.is_empty() {
            let _ = write!(line, "; see the seeds {seeds:?}");
        }
        line
    }
}

/// Returns the figures that were measured, and a table of them for each kind of application.
pub(super) fn report(outcomes: &[Outcome]) -> String {
    let figures: Vec<_> = FIGURES.iter().filter(|figure| figure.share(outcomes).among > 0).collect();
    let mut groups = BTreeMap::<_, Vec<&Outcome>>::new();
    for outcome in outcomes {
        groups_of(outcome).into_iter().enumerate().for_each(|group| groups.entry(group).or_default().push(outcome));
    }
    let mut text = format!("{:<24}", "");
    figures.iter().for_each(|figure| text.push_str(&format!("{:>16}", figure.column)));
    for ((_, label), members) in groups {
        let _ = write!(text, "\n{label:<24}");
        for share in figures.iter().map(|figure| figure.share(members.iter().copied())) {
            let cell =
                if share.among == 0 { "-".into() } else { format!("{:.0} % of {:>3}", share.percent(), share.among) };
            let _ = write!(text, "{cell:>16}");
        }
    }
    text.push('\n');
    figures.iter().for_each(|figure| text.push_str(&format!("\n{}", figure.describe(outcomes))));
    text
}

/// Returns the rows of the table in which an application counts.
fn groups_of(outcome: &Outcome) -> Vec<String> {
    let Application { services, old_fault, fault, .. } = &outcome.application;
    let old = if old_fault.is_some() { "with an old fault" } else { "without an old fault" };
    let Some(Fault { service, scope, kind, .. }) = *fault else { return vec![old.into(), "fault: none".into()] };
    let rate = match services[service].rate() {
        ..0.3 => "rate: 0.1 to 0.3",
        ..1.0 => "rate: 0.3 to 1",
        ..5.0 => "rate: 1 to 5",
        _ => "rate: 5 to 50",
    };
    let harmed = outcome.verdict.as_ref().map(|verdict| match verdict.harmed {
        ..3 => "met by: 0 to 2",
        3..10 => "met by: 3 to 9",
        _ => "met by: ten or more",
    });
    let mut groups = vec![
        old.into(),
        format!("fault: {}", kind.name()),
        format!("scope: {scope:?}").to_lowercase(),
        format!("protocol: {:?}", services[service].protocol).to_lowercase(),
        rate.into(),
    ];
    groups.extend(harmed.map(String::from));
    groups
}
