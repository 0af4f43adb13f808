//! The output of commands: tables or JSON.
//!
//! | module | content |
//! | --- | --- |
//! | [`list`] | lists of names in messages |
//! | [`sarif`] | the frame of a log in SARIF |
//! | [`stdout`] | writes lines with control characters escaped, and ignores a closed pipe |
//! | [`table`] | renders JSON objects as a table |
//! | [`terminal`] | the size of the terminal |
//! | [`time_format`], [`transport`] | times, durations and the transport of a link, for people |

pub mod list;
pub mod sarif;
pub mod stderr;
pub mod stdout;
pub mod table;
pub mod terminal;
pub mod time_format;
pub mod transport;

use clap::{Args, ValueEnum};

#[derive(Clone, Copy, Debug, Args)]
#[expect(missing_docs, reason = "clap would show doc comments in the help of every command")]
pub struct OutputArgs {
    /// Print a table, or JSON whose keys stay the same in later releases.
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Table)]
    pub output: OutputFormat,
}

impl OutputArgs {
    /// Returns true if people read the output.
    pub fn is_table(self) -> bool {
        self.output == OutputFormat::Table
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[expect(missing_docs, reason = "clap would show doc comments in the help of every command")]
pub enum OutputFormat {
    Table,
    Json,
}
