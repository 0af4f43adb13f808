//! The lines that a script logs, and those about its failures. All of them name the object that the script is from.

use std::{fmt::Display, rc::Rc};

use isthmus_lua::LogLevel;
use tracing::Level;

use super::context::Context;
use crate::worker::guard_failures::Effect;

/// The target of these lines, by which their level can be set as that of Envoy's logger with the same name.
const TARGET: &str = "lua";
/// Bytes of a line that are logged.
const MAX_LINE: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct Log {
    context: Rc<Context>,
    filter: usize,
}

impl Log {
    /// `filter` is the position of the script's filter in the chain.
    pub(super) fn new(context: &Rc<Context>, filter: usize) -> Self {
        Self { context: Rc::clone(context), filter }
    }

    fn script(&self) -> &str {
        self.context.chain.filters.get(self.filter).map_or("", |filter| &filter.origin)
    }

    fn may_log(&self) -> bool {
        self.context.worker.programs().may_log()
    }

    /// Writes a text of the script. It is a field, so that its line breaks are escaped.
    pub(super) fn line(&self, level: LogLevel, text: &[u8]) {
        macro_rules! write_at {
            ($level:expr) => {
                if tracing::enabled!(target: TARGET, $level) && self.may_log() {
                    let text = String::from_utf8_lossy(text.get(..MAX_LINE).unwrap_or(text));
                    tracing::event!(target: TARGET, $level, script = self.script(), text = &*text, "script log");
                }
            };
        }
        match level {
            LogLevel::Trace => write_at!(Level::TRACE),
            LogLevel::Debug => write_at!(Level::DEBUG),
            LogLevel::Info => write_at!(Level::INFO),
            LogLevel::Warn => write_at!(Level::WARN),
            LogLevel::Error => write_at!(Level::ERROR),
        }
    }

    /// Counts a failure under a label, and logs it.
    pub(super) fn failure(&self, label: &str, reason: &dyn Display, message_goes_on: bool) {
        self.count(label);
        if self.may_log() {
            let reason = reason.to_string();
            tracing::warn!(target: TARGET, script = self.script(), reason, message_goes_on, "a script has failed");
        }
    }

    /// Tells control that the script does not run as it is written.
    pub(super) fn report(&self, effect: Effect) {
        self.context.worker.shared.guard_failures.record(format_args!("the script of {}", self.script()), effect);
    }

    pub(super) fn failed_call(&self, cluster: &str, reason: &str) {
        self.count("call");
        if self.may_log() {
            let cluster = format!("{cluster:.300}");
            tracing::warn!(target: TARGET, script = self.script(), cluster, reason, "the call of a script has failed");
        }
    }

    pub(super) fn protected(&self, name: &str) {
        self.count("protected_header");
        if self.may_log() {
            let header = format!("{name:.80}");
            tracing::warn!(target: TARGET, script = self.script(), header, "a script may not change this header");
        }
    }

    fn count(&self, label: &str) {
        self.context.worker.telemetry.borrow().metrics.script_failures.with_label_values(&[label]).inc();
    }
}
