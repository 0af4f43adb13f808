//! Writes the decisions on a call to its record, to the metrics and, for dry runs and audits, to the proxy's log.

use std::{cell::Cell, rc::Rc};

use isthmus_mesh::{
    model::security::authorization::Action,
    request::authorization::{Decision, DryRun, RuleId, Verdict},
    telemetry::attribute,
};

use super::arrival::Arrival;
use crate::{
    clock::now,
    telemetry::{
        Record,
        decisions::{Decisions, Shadow},
        head::Head,
    },
    worker::Worker,
};

/// Lines that a worker logs in a second. Metrics and access logs have every call.
const MAX_LINES: u32 = 10;
/// Bytes of a method or path in such a line.
const MAX_TEXT: usize = 256;

/// Reports on one call.
pub(super) struct Report<'a> {
    worker: &'a Worker,
    arrival: &'a Arrival,
    record: &'a Record,
    pub(super) decisions: Rc<Decisions>,
}

impl<'a> Report<'a> {
    pub(super) fn new(worker: &'a Worker, arrival: &'a Arrival, record: &'a Record) -> Self {
        Self { worker, arrival, record, decisions: record.details.decisions.clone().unwrap_or_default() }
    }

    pub(super) fn denial(&self, details: &str) {
        tracing::debug!(client = %self.arrival.client, details, "a call is denied");
        let _ = self.decisions.denial.set(details.into());
    }

    pub(super) fn custom(&self, rule: &RuleId, is_allowed: bool) {
        self.count("CUSTOM", result(is_allowed), Some(rule), false);
    }

    pub(super) fn decision(&self, Decision { verdict, audit, dry_run }: &Decision<'_>) {
        let action = if matches!(verdict, Verdict::Denied(_)) { Action::Deny } else { Action::Allow };
        self.count(action.name(), result(verdict.is_allowed()), verdict.rule(), false);
        if audit.is_some() {
            let _ = self.decisions.audit.set(());
            self.count(Action::Audit.name(), "matched", *audit, false);
            self.log("audit", *audit);
        }
        dry_run.iter().for_each(|dry_run| self.dry_run(dry_run));
    }

    fn dry_run(&self, dry_run: &DryRun<'_>) {
        let DryRun { action, rule } = *dry_run;
        let field = match (action, rule) {
            (Action::Allow, _) => attribute::DryRun::Allow,
            (Action::Deny, _) => attribute::DryRun::Deny,
            (_, Some(_)) => return self.count(action.name(), "matched", rule, true),
            (_, None) => return,
        };
        let result = result(!dry_run.would_deny());
        self.count(action.name(), result, rule, true);
        let _ = self.decisions.dry_run(field).set(Shadow { result, rule: rule.map(|rule| rule.to_string().into()) });
        if dry_run.would_deny() {
            self.log("shadow denied", rule);
        }
    }

    fn count(&self, action: &str, result: &str, rule: Option<&RuleId>, is_dry_run: bool) {
        let policy = rule.map(|rule| [&*rule.namespace, &*rule.policy].join("/"));
        let counter = &self.worker.telemetry.borrow().metrics.authorization;
        counter.count(action, result, policy.as_deref().unwrap_or("none"), is_dry_run);
    }

    fn log(&self, event: &str, rule: Option<&RuleId>) {
        if !may_log() {
            return;
        }
        let (rule, target) = (rule.map_or_else(|| "none".into(), ToString::to_string), self.record.path());
        // The query may have a token.
        let texts = [self.record.head_text(Head::method), target.split('?').next().unwrap_or_default()];
        let [method, path] = texts.map(|text| text.get(..text.floor_char_boundary(MAX_TEXT)));
        let (client, port) = (&self.arrival.client, self.arrival.destination.port());
        tracing::info!(%client, port, method, path, "{event}, matched policy {rule}");
    }
}

fn result(is_allowed: bool) -> &'static str {
    if is_allowed { "allowed" } else { "denied" }
}

fn may_log() -> bool {
    thread_local! {
        /// A second, and the events in it.
        static EVENTS: Cell<(u64, u32)> = const { Cell::new((0, 0)) };
    }
    let (second, (last, events)) = (now().as_secs(), EVENTS.get());
    let events = if second == last { events.saturating_add(1) } else { 1 };
    EVENTS.set((second, events));
    events <= MAX_LINES
}
