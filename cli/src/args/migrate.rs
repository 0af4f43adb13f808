//! The commands for moving from Istio.

use clap::{Args, Subcommand};

use super::inspect::ReportFormat;

#[derive(Debug, Subcommand)]
pub enum MigrateCommand {
    /// Show what blocks the move of each namespace from Istio, and what would differ.
    ///
    /// Reads clusters that have Istio, and changes nothing. Also prints the order of the namespaces, and the values of the
    /// chart that continue Istio's settings. Give --context once for each cluster of the mesh. Exits with 1 if something
    /// blocks a move.
    Check(MigrateCheckArgs),
}

#[derive(Debug, Args)]
pub struct MigrateCheckArgs {
    /// The namespaces to report on [default: all that Istio serves].
    #[arg(value_name = "NAMESPACE")]
    pub namespaces: Vec<String>,
    /// Print text, JSON whose keys stay the same in later releases, or SARIF 2.1.0.
    #[arg(short, long, value_enum, default_value_t = ReportFormat::Text)]
    pub output: ReportFormat,
}
