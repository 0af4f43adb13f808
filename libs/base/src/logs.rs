//! Writes logs to standard error, one line an event. The level can be changed while the process runs.

mod filter;
mod moves;
mod old_names;

use std::{
    io::{self, Write},
    sync::OnceLock,
    time::Duration,
};

use isthmus_types::escape;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tracing_subscriber::{EnvFilter, Layer, Registry, layer::SubscriberExt, reload, util::SubscriberInitExt};

use self::filter::Filter;

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();
/// The filter of the configuration.
static CONFIGURED: Mutex<String> = Mutex::new(String::new());
/// The filter in force, as operators see it.
static CURRENT: Mutex<Option<String>> = Mutex::new(None);
/// The task that ends a temporary filter.
static PENDING_RESET: Mutex<Option<AbortHandle>> = Mutex::new(None);

/// Starts logging. `level` is a filter such as `info` or `info,isthmus_proxy=debug`. If `json` is true, each line is a
/// JSON object. A second call only changes the level.
///
/// # Errors
/// If `level` is not a valid filter.
pub fn init(role: &str, level: &str, json: bool) -> Result<(), String> {
    let Filter { shown, effective } = Filter::parse(level)?;
    level.clone_into(&mut CONFIGURED.lock());
    if FILTER.get().is_some() {
        return set_level(level, None);
    }
    let (filter, handle) = reload::Layer::new(effective);
    let lines = tracing_subscriber::fmt::layer().with_writer(|| OneLine(io::stderr()));
    let lines = if json { lines.json().boxed() } else { lines.with_ansi(false).with_target(false).boxed() };
    // In tests, another subscriber may exist already. Then the level of this process is fixed.
    if tracing_subscriber::registry().with(filter).with(lines).try_init().is_ok() {
        *CURRENT.lock() = Some(shown);
        let _ = FILTER.set(handle);
        tracing::debug!(role, level, "logging");
    }
    Ok(())
}

/// Keeps each event on one line, whatever text of users its fields have. The subscriber writes an event in one call.
struct OneLine<W>(W);

impl<W: Write> Write for OneLine<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        self.0.write_all(format!("{}\n", escape::line(&text)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Returns the current filter, or `None` if [`init`] was not called.
#[must_use]
pub fn level() -> Option<String> {
    CURRENT.lock().clone()
}

/// Changes the filter. After `duration`, which needs a Tokio runtime, the configured one applies again.
///
/// # Errors
/// If the text is not a valid filter, or if this process writes no logs.
pub fn set_level(level: &str, duration: Option<Duration>) -> Result<(), String> {
    let handle = FILTER.get().ok_or("the log level of this process is fixed")?;
    let filter = Filter::parse(level)?;
    let mut current = CURRENT.lock();
    handle.reload(filter.effective).map_err(|error| error.to_string())?;
    *current = Some(filter.shown);
    let reset = duration.map(|duration| {
        let task = tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            reset_level()
        });
        task.abort_handle()
    });
    if let Some(earlier) = std::mem::replace(&mut *PENDING_RESET.lock(), reset) {
        earlier.abort();
    }
    Ok(())
}

/// Applies the configured filter again, and returns it.
///
/// # Errors
/// If this process writes no logs.
pub fn reset_level() -> Result<String, String> {
    let configured = CONFIGURED.lock().clone();
    set_level(&configured, None).map(|()| configured)
}

/// Keeps a failure that repeats from filling the log: only a new reason is logged.
#[derive(Debug, Default)]
pub struct OnChange(Option<String>);

impl OnChange {
    /// Returns true if `reason` differs from the last one, and remembers it.
    pub fn is_new(&mut self, reason: &str) -> bool {
        let is_new = self.0.as_deref() != Some(reason);
        if is_new {
            self.0 = Some(reason.to_owned());
        }
        is_new
    }

    /// Forgets the last reason once the work succeeded. Returns true if there was one.
    pub fn clear(&mut self) -> bool {
        self.0.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_reason_is_new_once_until_the_work_succeeds() {
        let mut last = OnChange::default();
        assert!(last.is_new("refused") && !last.is_new("refused") && last.is_new("timeout"));
        assert!(last.clear() && !last.clear() && last.is_new("timeout"));
    }

    #[test]
    fn text_in_a_field_cannot_add_a_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        let writer = move || OneLine(std::fs::File::options().append(true).open(&path).unwrap());
        let layer = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(false);
        let subscriber = tracing_subscriber::registry().with(layer);
        tracing::subscriber::with_default(subscriber, || tracing::error!(error = %"a\nforged\u{2028}", "invalid"));
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert!(log.ends_with("invalid error=a\\nforged\\u2028\n") && log.lines().count() == 1, "{log}");
    }
}
