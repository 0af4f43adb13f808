//! The checks of a move. Each is a pure function from a mesh to findings.
//!
//! | module | content |
//! | --- | --- |
//! | [`installation`] | Istio's revisions, its injector and its `meshConfig` |
//! | [`configuration`], [`loss`], [`reach`] | the objects that the mesh refuses or reads differently, and whom they affect |
//! | [`security`], [`waypoints`] | the policies that decide differently after a move |
//! | [`workloads`] | what the injector says of each workload, and what its restart costs |
//! | [`gateways`] | how Istio's gateways are replaced |
//! | [`environment`] | Pod Security, quotas and NetworkPolicies |
//! | [`monitoring`] | uses of Envoy's metrics and of the container `istio-proxy` |
//! | [`clusters`] | services that Istio merges over several clusters |

mod clusters;
mod configuration;
mod environment;
mod gateways;
mod installation;
mod loss;
mod monitoring;
mod reach;
mod security;
mod waypoints;
mod workloads;

use anyhow::Result;

pub use self::clusters::Endpoints;
use super::{finding::Finding, mesh::Mesh};

/// Returns the findings of one cluster. `endpoints` covers all clusters.
///
/// # Errors
/// Fails if the configuration cannot be compiled at all.
pub fn findings<'a>(mesh: &Mesh<'a>, endpoints: &Endpoints<'a>) -> Result<Vec<Finding>> {
    let mut findings = installation::findings(mesh);
    findings.extend(configuration::findings(mesh)?);
    findings.extend(security::findings(mesh));
    findings.extend(waypoints::findings(mesh));
    let of_workloads = workloads::findings(mesh, &findings);
    findings.extend(of_workloads);
    findings.extend(gateways::findings(mesh));
    findings.extend(environment::findings(mesh));
    findings.extend(monitoring::findings(mesh));
    findings.extend(clusters::findings(mesh, endpoints));
    Ok(findings)
}
