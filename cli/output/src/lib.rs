//! The output of commands: tables, JSON or YAML.
//!
//! | module | content |
//! | --- | --- |
//! | `format` | `--output`, and results as JSON or YAML |
//! | [`list`] | lists of names in messages |
//! | [`sarif`] | the frame of a log in SARIF |
//! | [`stdout`] | writes lines with control characters escaped, and ignores a closed pipe |
//! | [`table`] | renders JSON objects as a table |
//! | [`terminal`] | the size of the terminal, and confirmations |
//! | [`time_format`], [`transport`] | times, durations and the transport of a link, for people |

mod format;
pub mod list;
pub mod sarif;
pub mod stderr;
pub mod stdout;
pub mod table;
pub mod terminal;
pub mod time_format;
pub mod transport;

pub use format::{OutputArgs, OutputFormat};
