//! `cargo run --release -p isthmus-benches -- hop|pair|remote|all|signals`: measures and prints the results; `--write` saves them.

use std::{path::PathBuf, process::ExitCode};

use anyhow::Result;
use clap::{Parser, ValueEnum};
use isthmus_benches::{
    case::{Case, ProxyUnderTest},
    measure::{self, Plan},
    report::Report,
    results_page, signals,
    tools::Tools,
    workspace::Workspace,
};

/// Compare the CPU cost of Isthmus with Envoy and nginx.
#[derive(Parser)]
#[command(name = "isthmus-benches", version)]
struct Arguments {
    /// Which case to measure.
    #[arg(value_enum)]
    what: What,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
    /// Number of measurements of each proxy.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Duration of a measurement in seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=60))]
    seconds: u32,
    /// Measure only these proxies.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<ProxyUnderTest>,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Also measure this binary of Isthmus, such as that of the last release, to see whether a change costs more.
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Write the results to benches/RESULTS.md.
    #[arg(long, conflicts_with = "baseline")]
    write: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum What {
    /// One proxy, without TLS.
    Hop,
    /// Two sidecars with mTLS between them.
    Pair,
    /// A call to another cluster, through sidecars and gateways with access logs.
    Remote,
    /// These three cases.
    All,
    /// A bare hop beside one with metrics, an access log and 1 % of traces.
    Signals,
}

#[derive(Clone, Copy, ValueEnum)]
enum Output {
    /// A table.
    Table,
    /// JSON with medians and all samples.
    Json,
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("isthmus-benches: {reason:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> Result<()> {
    let mut proxies = if arguments.only.is_empty() { ProxyUnderTest::DEFAULT.to_vec() } else { arguments.only.clone() };
    if arguments.baseline.is_some() {
        proxies.push(ProxyUnderTest::Baseline);
    }
    let cases = match arguments.what {
        What::Hop => vec![Case::Hop],
        What::Pair => vec![Case::Pair],
        What::Remote => vec![Case::Remote],
        What::All => Case::ALL.to_vec(),
        What::Signals => return run_signals(arguments),
    };
    let workspace = Workspace::prepare(Tools::find(&proxies, arguments.binary, arguments.baseline)?)?;
    let plan = Plan { proxies, rounds: arguments.rounds, seconds: arguments.seconds };
    let mut reports = Vec::new();
    for case in cases {
        reports.push(Report::new(case, measure::run(case, &plan, &workspace)?));
    }
    match arguments.output {
        Output::Table => reports.iter().for_each(|report| println!("{}\n", report.tables())),
        Output::Json => println!("{}", serde_json::to_string_pretty(&reports)?),
    }
    if arguments.write {
        results_page::write(&reports, &plan, &workspace.tools)?;
    }
    Ok(())
}

fn run_signals(arguments: Arguments) -> Result<()> {
    let is_plain = !arguments.write && arguments.baseline.is_none() && arguments.only.is_empty();
    anyhow::ensure!(
        is_plain,
        "signals measures one build and prints the result; remove --write, --baseline and --only"
    );
    let plan = Plan { proxies: vec![ProxyUnderTest::Isthmus], rounds: arguments.rounds, seconds: arguments.seconds };
    let report = signals::run(&plan, &Workspace::prepare(Tools::find(&plan.proxies, arguments.binary, None)?)?)?;
    match arguments.output {
        Output::Table => println!("{report}"),
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
    }
    Ok(())
}
