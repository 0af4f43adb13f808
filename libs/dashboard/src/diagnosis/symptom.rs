//! A sign of a problem at one moment, as one cluster sees it.

use crate::{
    api::{
        Level,
        overview::{Problem, ProblemKind},
    },
    state::declines::finding::Finding,
    words::clip,
};

/// The length of a text or a remedy, in characters. Parts of both come from other clusters.
const MAX_TEXT: usize = 600;
/// Most symptoms must last this long, because processes that start or reconnect show them for a moment.
const SETTLE_MS: u64 = 3000;

/// What a symptom is about. Symptoms with the same subject are one problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) kind: ProblemKind,
    pub(super) cluster: Option<String>,
    pub(super) service: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Symptom {
    pub(super) subject: Subject,
    /// Tells apart the symptoms of one subject. Each instance must last by itself.
    pub(super) instance: String,
    pub(super) must_last_ms: u64,
    pub(super) observer: Option<String>,
    /// The declines that show it.
    pub(super) declines: Option<Finding>,
    /// A sentence that may head the page. It says more than the state of the symptom's service.
    pub(super) headline: Option<String>,
    /// The service at the end of the chain, if this only follows from its fault.
    pub(super) caused_by: Option<String>,
    pub(super) level: Level,
    text: String,
    remedy: String,
}

impl Symptom {
    pub(super) fn new(kind: ProblemKind, text: String) -> Self {
        Self {
            subject: Subject { kind, cluster: None, service: None },
            instance: String::new(),
            must_last_ms: SETTLE_MS,
            observer: None,
            declines: None,
            headline: None,
            caused_by: None,
            // A full link is in use, and not broken.
            level: if kind == ProblemKind::Congested { Level::Notice } else { Level::Warning },
            text,
            remedy: String::new(),
        }
    }

    pub(super) fn cluster(mut self, cluster: &str) -> Self {
        self.subject.cluster = Some(cluster.to_owned());
        self
    }

    pub(super) fn service(mut self, service: &str) -> Self {
        self.subject.service = Some(service.to_owned());
        self
    }

    pub(super) fn seen_from(self, observer: &str) -> Self {
        Self { observer: Some(observer.to_owned()), instance: observer.to_owned(), ..self }
    }

    pub(super) fn instance(self, instance: String) -> Self {
        Self { instance, ..self }
    }

    pub(super) fn after_ms(self, must_last_ms: u64) -> Self {
        Self { must_last_ms, ..self }
    }

    /// Puts a clause before the text.
    pub(super) fn introduced(self, clause: &str) -> Self {
        Self { text: format!("{clause}: {}", self.text), ..self }
    }

    pub(super) fn notice(self) -> Self {
        Self { level: Level::Notice, ..self }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    pub(super) fn warning(self) -> Self {
        Self { level: Level::Warning, ..self }
    }

    pub(super) fn with_further_remedy(self, clause: &str) -> Self {
        Self { remedy: format!("{}; {clause}", self.remedy), ..self }
    }

    /// Returns what must stay the same while the symptom lasts.
    pub(super) fn identity(&self) -> (Subject, String) {
        let mut subject = self.subject.clone();
        // A switchover waits first for the old cluster and then for the new one, and its clients are held throughout.
        if subject.kind == ProblemKind::NoActiveCluster {
            subject.cluster = None;
        }
        (subject, self.instance.clone())
    }

    /// Returns the problem without its observers.
    pub(super) fn to_problem(&self, since_ms: u64) -> Problem {
        let Subject { kind, cluster, service } = self.subject.clone();
        let level = self.level;
        let text = clip(&self.text, MAX_TEXT);
        let remedy = clip(&self.remedy, MAX_TEXT);
        let caused_by = self.caused_by.clone();
        let problem =
            Problem { kind, level, text, remedy, cluster, service, since_ms, caused_by, ..Problem::default() };
        match self.declines.clone() {
            Some(Finding { pods, zone, spilled, .. }) => Problem { pods, zone, spilled, ..problem },
            None => problem,
        }
    }

    /// A cluster can be degraded for unrelated causes, and the first must not hide those that it reports itself.
    pub(super) fn add_cause_to(&self, problem: &mut Problem) {
        let is_own_cause = self.subject.kind == ProblemKind::Degraded && self.observer == self.subject.cluster;
        if is_own_cause && !problem.text.contains(&self.text) {
            problem.text = clip(&format!("{}; {}", problem.text, self.text), MAX_TEXT);
            problem.remedy = clip(&format!("{}; {}", problem.remedy, self.remedy), MAX_TEXT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_degraded_cluster_adds_each_of_its_own_causes_once() {
        let degraded = |text: &str| Symptom::new(ProblemKind::Degraded, text.into()).cluster("east");
        let mut problem = degraded("no member").remedy("start it").to_problem(0);
        for (observer, text) in [("east", "no DNS"), ("east", "no DNS"), ("west", "hearsay")] {
            degraded(text).remedy("update it").seen_from(observer).add_cause_to(&mut problem);
        }
        assert_eq!(problem.text, "no member; no DNS");
        assert_eq!(problem.remedy, "start it; update it");
    }
}
