//! `isthmus failover simulate`: predicts where requests go if clusters fail or are drained, and what they meet there.
//! Without a scenario, it does so for each cluster and each region. It changes nothing.
//!
//! | module | content |
//! | --- | --- |
//! | [`outcome`] | pure: the forecast of one scenario, with the load of each cluster |
//! | [`text`] | the outcome as text |
//! | [`matrix`] | the loss of each cluster and region as text |
//! | [`earlier_release`] | the forecast from control planes of releases up to 0.4 |

mod earlier_release;
mod matrix;
mod outcome;
#[cfg(test)]
mod tests;
mod text;

use anyhow::{Result, bail};
use clap::Args;
use isthmus_access::target::MeshTarget;
use isthmus_api::Scenario;
use isthmus_args::{ClusterSelector, QueryArgs, internal::complete_cluster_or_region};
use isthmus_output::{OutputArgs, stdout};

use self::outcome::Outcome;
use super::{
    control_planes::ControlPlanes,
    forecast,
    regions::{Clusters, Topology, join},
};

#[derive(Debug, Args)]
pub struct SimulateArgs {
    /// Assume that these clusters have failed, with their clients; separate them with commas, or write region:NAME.
    #[arg(long, value_name = "CLUSTERS", value_delimiter = ',', add = complete_cluster_or_region())]
    pub down: Vec<ClusterSelector>,
    /// Assume that these clusters or regions are drained; their clients keep running and call other clusters.
    #[arg(long, value_name = "CLUSTERS", value_delimiter = ',', add = complete_cluster_or_region())]
    pub drained: Vec<ClusterSelector>,
    /// Exit with 1 if requests would fail, a service would be overloaded or unprotected, or something was not checked.
    #[arg(long)]
    pub fail_on_loss: bool,
    #[command(flatten)]
    pub query: QueryArgs,
}

pub async fn run(target: &MeshTarget, args: &SimulateArgs) -> Result<()> {
    let controls = ControlPlanes::select(target, &args.query.selector).await?;
    let failure = if args.down.is_empty() && args.drained.is_empty() {
        print_all_scenarios(&controls, args.query.output).await?
    } else {
        print_scenario(&controls, args).await?
    };
    match failure {
        Some(failure) if args.fail_on_loss => bail!(failure),
        _ => Ok(()),
    }
}

fn expand(topology: &Topology, args: &SimulateArgs) -> Result<Scenario> {
    let down = topology.expand(&args.down, None, args.query.output)?;
    let drained = topology.expand(&args.drained, None, args.query.output)?;
    if let Some(both) = down.intersection(&drained).next() {
        bail!("{both} cannot be both down and drained: a cluster that is down has no clients, a drained one has");
    }
    if down == topology.clusters() {
        bail!("with {} down, no cluster with clients is left; leave one out", join(&down, ","));
    }
    Ok(Scenario { down, drained })
}

/// Returns why the mesh is not ready for the scenario.
async fn print_scenario(controls: &ControlPlanes, args: &SimulateArgs) -> Result<Option<String>> {
    let output = args.query.output;
    let topology = Topology::query(controls).await?;
    let scenario = expand(&topology, args)?;
    let path = format!("/api/v1/forecast?down={}&drained={}", join(&scenario.down, ","), join(&scenario.drained, ","));
    let leaving = &scenario.down | &scenario.drained;
    let outcome = match forecast::query(controls, &leaving, &path, forecast::TIMEOUT).await? {
        Some(forecast) => Outcome::from_forecast(forecast),
        None => earlier_release::outcome(controls, &topology, scenario).await?,
    };
    match output.is_table() {
        true => stdout::write_text(&text::render(&outcome)),
        false => stdout::write_line(output.document(&outcome)?),
    }
    Ok(outcome.failure().map(|failure| format!("if {}: {failure}", outcome.scenario())))
}

/// Returns why the mesh is not ready for some scenarios.
async fn print_all_scenarios(controls: &ControlPlanes, output: OutputArgs) -> Result<Option<String>> {
    let readiness = match forecast::query(controls, &Clusters::new(), "/api/v1/readiness", forecast::TIMEOUT).await? {
        Some(readiness) => readiness,
        None => earlier_release::readiness(controls).await?,
    };
    match output.is_table() {
        true => stdout::write_text(&matrix::render(&readiness)),
        false => stdout::write_line(output.document(&readiness)?),
    }
    Ok(matrix::failure(&readiness))
}
