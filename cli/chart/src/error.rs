//! Why values are refused.

/// Why values cannot be read or rendered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A value is unknown or invalid, alone or together with others. The text names it, and the remedy.
    #[error("{0}")]
    Invalid(String),
    /// A file of values cannot be used.
    #[error("{name}: {reason}")]
    File {
        /// Its path, or `standard input`.
        name: String,
        /// What is wrong, and the remedy.
        reason: String,
    },
    /// A template fails, or writes something other than YAML.
    #[error("cannot render {name} of the chart: {reason}; if a value is null, remove it so that its default applies")]
    Template {
        /// Its path in the chart.
        name: &'static str,
        /// The message of the template engine or of the YAML parser.
        reason: String,
    },
}
