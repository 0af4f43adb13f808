//! An access log that a patch adds to those of Telemetry objects.

use serde::{Deserialize, Serialize};

use crate::telemetry::{
    Expression,
    effective::{Log, LogOutput},
    format::LineFormat,
    provider::FileLog,
};

/// A log of the requests, or of the TCP connections, of some listeners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessLog {
    /// The file and its format, by default that of Envoy.
    pub file: FileLog,
    /// Selects what is written.
    pub filter: Option<Expression>,
    /// True if it has TCP connections, and false if it has requests.
    pub is_for_tcp: bool,
}

impl AccessLog {
    /// Returns it in the form in which a proxy writes all its logs.
    #[must_use]
    pub fn to_log(&self) -> Log {
        let FileLog { path, log_format, omit_empty_values } = self.file.clone();
        let format = log_format.map_or_else(LineFormat::sidecar_text, |own| own.into_line_format(omit_empty_values));
        Log { output: LogOutput::File(path, format), filter: self.filter.clone() }
    }
}
