//! `isthmus failover simulate`: predicts where requests go if clusters fail or are drained, from the forecasts of all
//! control planes. It changes nothing.
//!
//! | module | content |
//! | --- | --- |
//! | [`outcome`] | pure: the load of each cluster, and the requests that would be lost |
//! | [`text`] | the outcome as text |

mod outcome;
mod text;

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use isthmus_access::target::MeshTarget;
use isthmus_api::{Scenario, ServiceForecast};
use isthmus_args::QueryArgs;
use isthmus_mesh::name::ClusterName;
use isthmus_output::{stdout, table};
use serde_json::Value;

use self::outcome::Outcome;
use super::control_planes::{ControlPlanes, unreachable_warnings};

/// The options of the command.
#[derive(Clone, Copy, Debug)]
pub struct SimulationRequest<'a> {
    /// Clusters that fail, with their clients.
    pub down: &'a [ClusterName],
    /// Clusters that are drained.
    pub drained: &'a [ClusterName],
    /// True if the command fails when requests would be lost.
    pub fail_on_loss: bool,
}

pub async fn run(target: &MeshTarget, request: SimulationRequest<'_>, query: &QueryArgs) -> Result<()> {
    let to_set = |names: &[ClusterName]| names.iter().cloned().collect::<BTreeSet<_>>();
    let scenario = Scenario { down: to_set(request.down), drained: to_set(request.drained) };
    let controls = ControlPlanes::select(target, &query.selector).await?;
    check_clusters_exist(&controls, &scenario).await?;
    if let Some(both) = scenario.down.intersection(&scenario.drained).next() {
        bail!("{both} cannot be both down and drained: a cluster that is down has no clients, a drained one has");
    }
    let is_down = |name: &str| scenario.down.iter().any(|down| down.as_str() == name);
    if controls.0.iter().all(|control| is_down(&control.cluster)) {
        bail!("with {} down, no cluster with clients is left; leave one out", join_names(&scenario.down));
    }
    let path = format!("/api/simulate?down={}&drained={}", join_names(&scenario.down), join_names(&scenario.drained));
    let responses = controls.query::<Vec<ServiceForecast>>(&path).await?;
    let forecasts: Vec<_> = responses.by_cluster.into_iter().flat_map(|(_, forecasts)| forecasts).collect();
    let outcome = Outcome::new(scenario, &forecasts, responses.unreachable);
    if !query.output.is_table() {
        stdout::write_line(query.output.document(&outcome)?);
    } else {
        stdout::write_text(&unreachable_warnings(&outcome.unreachable));
        stdout::write_text(&text::render(&outcome));
    }
    match outcome.loss() {
        Some(loss) if request.fail_on_loss => bail!("if {}: {loss}", outcome.scenario()),
        _ => Ok(()),
    }
}

fn join_names(clusters: &BTreeSet<ClusterName>) -> String {
    clusters.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(",")
}

/// Rejects unknown clusters. Otherwise a mistyped name would look like a failure without consequences.
async fn check_clusters_exist(controls: &ControlPlanes, scenario: &Scenario) -> Result<()> {
    let responses = controls.query::<Vec<Value>>("/api/clusters").await?;
    let rows = responses.by_cluster.iter().flat_map(|(_, rows)| rows);
    let known: BTreeSet<_> = rows.map(|row| table::field(row, "name")).collect();
    match scenario.down.union(&scenario.drained).find(|name| !known.contains(name.as_str())) {
        Some(name) => {
            bail!(
                "no cluster {name} in this mesh; its clusters are {}",
                known.into_iter().collect::<Vec<_>>().join(", ")
            )
        }
        None => Ok(()),
    }
}
