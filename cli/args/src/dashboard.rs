//! `isthmus dashboard`, `top` and `edges`.

use clap::{Args, ValueEnum};

use super::{
    completion::complete_service,
    failover::{ControlSelector, QueryArgs},
};

#[derive(Debug, Args)]
pub struct DashboardArgs {
    /// Print the address without opening a browser. The command keeps running if it has to forward the page.
    #[arg(long)]
    pub no_browser: bool,
    /// Serve the page at this port of 127.0.0.1 until Ctrl-C; 0 is any free one [default on Kubernetes: 15070 if it is free].
    #[arg(long)]
    pub port: Option<u16>,
    #[command(flatten)]
    pub selector: ControlSelector,
}

#[derive(Debug, Args)]
pub struct TrafficArgs {
    /// Show only this service, as reviews.bookinfo or bookinfo/reviews.
    #[arg(add = complete_service())]
    pub service: Option<String>,
    /// Show only this namespace.
    #[arg(short, long, conflicts_with = "service")]
    pub namespace: Option<String>,
    /// Choose what comes first.
    #[arg(long, value_enum, default_value_t = SortKey::Requests)]
    pub sort: SortKey,
    /// Print the table once, also in a terminal.
    #[arg(long)]
    pub once: bool,
    #[command(flatten)]
    pub query: QueryArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum SortKey {
    Requests,
    Failures,
    Latency,
    Name,
}
