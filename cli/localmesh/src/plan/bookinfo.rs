//! The Bookinfo demo, placed so that calls cross clusters: details runs only in us-west, reviews in all three clusters,
//! ratings in us-east and eu-west, and the product page in us-east.

use std::collections::BTreeMap;

use crate::address_plan::NetworkMode;
use isthmus_mesh::name::InvalidName;

use super::{ClusterPlan, MESH_DOMAIN, Plan, Tuning, WorkloadPlan};

/// Namespace of all workloads.
pub const NAMESPACE: &str = "bookinfo";
/// Maximum number of clusters; two cores cannot run more.
pub const MAX_CLUSTERS: u8 = 9;
/// Names of the clusters, which are also their regions.
const NAMES: [&str; MAX_CLUSTERS as usize] =
    ["us-east", "us-west", "eu-west", "eu-north", "ap-south", "ap-east", "sa-east", "af-south", "me-central"];
/// Name of the witness cluster.
pub(crate) const WITNESS: &str = "witness";
const ZONES: [&str; 2] = ["a", "b"];

/// `(application, version, zone)` of the workloads in the first three clusters. Every cluster also has a client,
/// `curl`.
const WORKLOADS: [&[(&str, &str, &str)]; 3] = [
    &[("productpage", "v1", "a"), ("reviews", "v1", "a"), ("ratings", "v1", "b"), ("echo", "v1", "b")],
    &[("details", "v1", "a"), ("details", "v1", "b"), ("details", "v1", "a"), ("reviews", "v2", "b")],
    &[("reviews", "v3", "a"), ("ratings", "v1", "b"), ("echo", "v1", "a"), ("echo", "v2", "b")],
];
/// Workloads of all further clusters.
const EXTRA_CLUSTER_WORKLOADS: &[(&str, &str, &str)] = &[("reviews", "v1", "a")];

/// Creates the demo with `clusters` clusters (1 to [`MAX_CLUSTERS`]); the first one gets `first_number` in the address
/// plan.
///
/// # Errors
/// Fails if a name is invalid, which cannot happen with the names in this file.
pub fn plan(clusters: u8, first_number: u8) -> Result<Plan, InvalidName> {
    let clusters = NAMES
        .iter()
        .take(usize::from(clusters.clamp(1, MAX_CLUSTERS)))
        .enumerate()
        .map(|(index, name)| cluster(name, index, first_number))
        .collect::<Result<_, _>>()?;
    Ok(Plan { mesh: MESH_DOMAIN.parse()?, clusters, tuning: Tuning::default(), host: None })
}

/// Creates clusters of only control, a federation member and a gateway. Those beyond the regions of the demo are named
/// `cluster-10` and so on.
///
/// # Errors
/// See [`plan`].
pub fn without_workloads(clusters: u8, first_number: u8) -> Result<Plan, InvalidName> {
    let bare_cluster = |index: usize| {
        let name = NAMES.get(index).map_or_else(|| format!("cluster-{}", index + 1), ToString::to_string);
        Ok(ClusterPlan { workloads: vec![], ..cluster(&name, index, first_number)? })
    };
    let clusters = (0..usize::from(clusters)).map(bare_cluster).collect::<Result<_, InvalidName>>()?;
    Ok(Plan { mesh: MESH_DOMAIN.parse()?, clusters, tuning: Tuning::default(), host: None })
}

/// Adds a witness: a cluster with only control and a federation member, whose purpose is its vote.
///
/// # Errors
/// See [`plan`].
pub fn with_witness(mut plan: Plan) -> Result<Plan, InvalidName> {
    let number = plan.clusters.last().map_or(1, |last| last.number.saturating_add(1));
    let (name, region, zones) = (WITNESS.parse()?, WITNESS.to_owned(), vec![WITNESS.to_owned()]);
    plan.clusters.push(ClusterPlan {
        name,
        number,
        network_mode: NetworkMode::Loopback,
        region,
        zones,
        gateways: 0,
        workloads: vec![],
    });
    Ok(plan)
}

/// Sets the number of gateways per cluster.
#[must_use]
pub fn with_gateways(mut plan: Plan, gateways: u8) -> Plan {
    for cluster in plan.clusters.iter_mut().filter(|cluster| !cluster.is_witness()) {
        cluster.gateways = gateways;
    }
    plan
}

/// Puts every cluster into a network namespace of its own.
#[must_use]
pub fn with_namespaces(mut plan: Plan) -> Plan {
    for cluster in &mut plan.clusters {
        cluster.network_mode = NetworkMode::Namespaces;
    }
    plan
}

fn cluster(name: &str, index: usize, first_number: u8) -> Result<ClusterPlan, InvalidName> {
    let mut workloads = vec![workload(name, "curl", "", "a", 1, "curl".into())];
    let apps = WORKLOADS.get(index).copied().unwrap_or(EXTRA_CLUSTER_WORKLOADS);
    for (index, (app, version, zone)) in (2..).zip(apps) {
        let earlier =
            apps.iter().take(usize::from(index - 2)).filter(|other| *other == &(*app, *version, *zone)).count();
        let suffix = if earlier == 0 { String::new() } else { format!("{}", earlier + 1) };
        let workload_name = format!("{app}-{version}-{zone}{suffix}");
        workloads.push(workload(name, app, version, zone, index, workload_name));
    }
    Ok(ClusterPlan {
        name: name.parse()?,
        number: first_number.saturating_add(u8::try_from(index).unwrap_or(u8::MAX)),
        network_mode: NetworkMode::Loopback,
        region: name.to_owned(),
        zones: ZONES.iter().map(|zone| format!("{name}-{zone}")).collect(),
        gateways: 1,
        workloads,
    })
}

fn workload(cluster: &str, app: &str, version: &str, zone: &str, index: u8, name: String) -> WorkloadPlan {
    let mut labels = BTreeMap::from([("app".to_owned(), app.to_owned())]);
    let is_client = version.is_empty();
    if !is_client {
        labels.insert("version".into(), version.into());
    }
    WorkloadPlan {
        name,
        index,
        namespace: NAMESPACE.into(),
        service_account: format!("bookinfo-{app}"),
        zone: format!("{cluster}-{zone}"),
        labels,
        app: (!is_client).then(|| app.to_owned()),
    }
}

/// A configuration file of the demo.
pub struct Example {
    /// Only clusters with this application get the file; `None` for all clusters.
    pub app: Option<&'static str>,
    /// File name.
    pub file: &'static str,
    /// Content.
    pub text: &'static str,
}

/// The demo's configuration; the same files as in `deploy/examples/bookinfo`.
pub const EXAMPLES: [Example; 6] = [
    Example {
        app: Some("productpage"),
        file: "productpage.yaml",
        text: include_str!("../../../../deploy/examples/bookinfo/productpage.yaml"),
    },
    Example {
        app: Some("details"),
        file: "details.yaml",
        text: include_str!("../../../../deploy/examples/bookinfo/details.yaml"),
    },
    Example {
        app: Some("reviews"),
        file: "reviews.yaml",
        text: include_str!("../../../../deploy/examples/bookinfo/reviews.yaml"),
    },
    Example {
        app: Some("ratings"),
        file: "ratings.yaml",
        text: include_str!("../../../../deploy/examples/bookinfo/ratings.yaml"),
    },
    Example {
        app: Some("echo"),
        file: "echo.yaml",
        text: include_str!("../../../../deploy/examples/bookinfo/echo.yaml"),
    },
    Example {
        app: None,
        file: "reviews-routes.yaml",
        text: include_str!("../../../../deploy/examples/bookinfo/reviews-routes.yaml"),
    },
];

/// The further configuration of clusters with an ingress, from `deploy/examples/ingress`.
pub const INGRESS_EXAMPLES: [Example; 2] = [
    Example {
        app: None,
        file: "bookinfo-gateway.yaml",
        text: include_str!("../../../../deploy/examples/ingress/bookinfo-gateway.yaml"),
    },
    Example {
        app: Some("productpage"),
        file: "productpage-export.yaml",
        text: include_str!("../../../../deploy/examples/ingress/productpage-export.yaml"),
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn calls_of_the_demo_cross_clusters_with_few_processes() {
        let plan = plan(3, 1).unwrap();
        let clusters_with = |app: &str| {
            let runs_app = |cluster: &&ClusterPlan| cluster.workloads.iter().any(|w| w.app.as_deref() == Some(app));
            plan.clusters.iter().filter(runs_app).map(|cluster| cluster.name.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(clusters_with("details"), ["us-west"]);
        assert_eq!(clusters_with("reviews"), ["us-east", "us-west", "eu-west"]);
        assert_eq!(clusters_with("ratings"), ["us-east", "eu-west"]);
        assert!(plan.processes().len() <= 45, "{}", plan.processes().len());
    }

    #[test]
    fn clusters_without_workloads_have_gateways_and_a_witness_has_none() {
        let plan = with_witness(without_workloads(30, 1).unwrap()).unwrap();
        assert_eq!(plan.processes().len(), 30 * 3 + 2);
        assert_eq!(plan.clusters.iter().map(|cluster| &cluster.name).collect::<BTreeSet<_>>().len(), 31);
    }

    #[test]
    fn with_namespaces_every_process_has_that_of_its_cluster() {
        let plan = with_namespaces(with_witness(plan(2, 40).unwrap()).unwrap());
        assert!(plan.uses_namespaces());
        for process in plan.processes() {
            assert!(!process.address.is_loopback(), "{process:?}");
            assert!(
                process.network_namespace().is_some_and(|name| name.ends_with(process.cluster.as_str())),
                "{process:?}"
            );
        }
        assert_eq!(plan.processes()[0].network_namespace().as_deref(), Some("isthmus-40-us-east"));
    }

    #[test]
    fn no_two_processes_share_a_name_and_no_two_workloads_an_address() {
        let plan = with_gateways(plan(MAX_CLUSTERS, 1).unwrap(), 2);
        let processes = plan.processes();
        let names = processes.iter().map(|p| (p.cluster.clone(), p.name.clone())).collect::<BTreeSet<_>>();
        assert_eq!(names.len(), processes.len());
        let admins = processes.iter().filter(|p| p.role != crate::plan::process::Role::App).collect::<Vec<_>>();
        assert_eq!(admins.iter().map(|p| p.address).collect::<BTreeSet<_>>().len(), admins.len());
    }
}
