//! Sorts the clusters that export a service into tiers for one importing cluster, by the tiers and constraints of its
//! policy. The health of the endpoints does not change the tiers (KEP-5939: "endpoint conditions must not affect these
//! results").

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    failover_policy::{Constraints, FailoverPolicy, TierSpec},
    name::ClusterName,
    selector::{CLUSTER_PROPERTY, REGION_PROPERTY, SAME_AS_IMPORTER},
};

/// The name of the importing cluster's tier, if no policy lists it.
pub const LOCAL_TIER: &str = "local cluster";
/// The name of the tier of each other cluster that no policy lists.
const NEAREST_TIER: &str = "nearest";
/// The name of the tier of the clusters that a service is pinned to.
pub const PINNED_TIER: &str = "pinned";

/// Returns true for the name of a tier that neither a policy nor a pin has made. A locality setting may reorder these.
#[must_use]
pub fn is_by_distance(name: &str) -> bool {
    name == LOCAL_TIER || name == NEAREST_TIER
}

/// A cluster that exports a service, as the importing cluster sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Exporter {
    /// Its name.
    pub name: ClusterName,
    /// Its properties, including name and region ([`properties`]).
    pub properties: Arc<BTreeMap<String, String>>,
    /// The estimated round trip in microseconds. 0: the importing cluster itself, or unknown.
    pub rtt_us: u64,
    /// The number of healthy endpoints.
    pub healthy: u32,
    /// The number of endpoints in any state.
    pub total: u32,
    /// Requests a second that one endpoint can handle; `None`: unknown.
    pub capacity: Option<f64>,
}

/// Returns a cluster's properties: those that it declares, and its name and region.
#[must_use]
pub fn properties(
    name: &ClusterName,
    region: &str,
    declared: &BTreeMap<String, String>,
) -> Arc<BTreeMap<String, String>> {
    let mut all = declared.clone();
    all.insert(CLUSTER_PROPERTY.into(), name.to_string());
    if !region.is_empty() {
        all.insert(REGION_PROPERTY.into(), region.into());
    }
    Arc::new(all)
}

/// Returns the region among a cluster's [`properties`].
#[must_use]
pub fn region_of(properties: &BTreeMap<String, String>) -> Option<&str> {
    properties.get(REGION_PROPERTY).map(String::as_str)
}

/// A tier of clusters.
#[derive(Clone, Debug, PartialEq)]
pub struct Tier {
    /// The name for display.
    pub name: String,
    /// Its clusters, sorted by name.
    pub clusters: Vec<TierCluster>,
}

/// A cluster in a tier.
#[derive(Clone, Debug, PartialEq)]
pub struct TierCluster {
    /// The cluster.
    pub name: ClusterName,
    /// Its weight, relative to the sum of the tier's weights.
    pub weight: u32,
    /// The number of healthy endpoints.
    pub healthy: u32,
    /// The number of endpoints in any state.
    pub total: u32,
    /// Requests a second that all its healthy endpoints can handle; `None`: unknown.
    pub capacity: Option<f64>,
    /// The limit on requests from all other clusters together, in requests a second.
    pub limit: Option<f64>,
}

/// The tiers of a service, and the clusters that must not be used.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TierList {
    /// The tiers, in order.
    pub tiers: Vec<Tier>,
    /// Clusters that export the service and must not be used, with the reason.
    pub excluded: BTreeMap<ClusterName, String>,
}

impl TierList {
    /// Returns the clusters of all tiers, in order.
    pub fn clusters(&self) -> impl Iterator<Item = &TierCluster> {
        self.tiers.iter().flat_map(|tier| &tier.clusters)
    }
}

/// The inputs of [`build`].
pub struct Inputs<'a> {
    /// The policy that applies to the service.
    pub policy: &'a FailoverPolicy,
    /// The importing cluster.
    pub importer: &'a ClusterName,
    /// Its properties.
    pub properties: &'a BTreeMap<String, String>,
    /// The clusters that export the service. The importing cluster is among them if it serves it too.
    pub exporters: &'a [Exporter],
    /// The clusters that the service is pinned to.
    pub pins: &'a [ClusterName],
}

/// Builds the tiers.
#[must_use]
pub fn build(inputs: &Inputs<'_>) -> TierList {
    let mut tier_list = TierList::default();
    let mut remaining: Vec<&Exporter> = vec![];
    let importer_region = region_of(inputs.properties);
    for exporter in inputs.exporters {
        let region = region_of(&exporter.properties);
        match exclusion_reason(&inputs.policy.constraints, importer_region, &exporter.name, region) {
            Some(reason) => {
                tier_list.excluded.insert(exporter.name.clone(), reason);
            }
            None => remaining.push(exporter),
        }
    }
    let mut add_tier = |name: &str, weights: &BTreeMap<ClusterName, u32>, selects: &dyn Fn(&Exporter) -> bool| {
        let (selected, others): (Vec<&Exporter>, Vec<&Exporter>) =
            remaining.iter().copied().partition(|exporter| selects(exporter));
        remaining = others;
        let mut clusters: Vec<_> =
            selected.into_iter().map(|exporter| tier_cluster(inputs, exporter, weights)).collect();
        clusters.sort_by(|a, b| a.name.cmp(&b.name));
        if !clusters.is_empty() {
            tier_list.tiers.push(Tier { name: name.into(), clusters });
        }
    };
    add_tier(PINNED_TIER, &BTreeMap::new(), &|exporter| inputs.pins.contains(&exporter.name));
    let tiers = inputs.policy.tiers.iter().enumerate().take_while(|(_, spec)| !spec.nearest);
    for (index, spec) in tiers {
        add_tier(&tier_name(spec, index), &spec.weights, &|exporter| tier_selects(inputs, spec, exporter));
    }
    // All remaining clusters follow by distance. A tier with `nearest` means the same.
    remaining.sort_by_cached_key(|exporter| proximity(inputs, exporter));
    tier_list.tiers.reserve_exact(remaining.len());
    for next in remaining {
        let name = if next.name == *inputs.importer { LOCAL_TIER } else { NEAREST_TIER };
        tier_list.tiers.push(Tier { name: name.into(), clusters: vec![tier_cluster(inputs, next, &BTreeMap::new())] });
    }
    tier_list
}

fn tier_name(spec: &TierSpec, index: usize) -> String {
    match spec.name.as_str() {
        "" => format!("tier {}", index + 1),
        // Proxies know these tiers by their names.
        name if is_by_distance(name) || name == PINNED_TIER => format!("{name} (tier {})", index + 1),
        name => name.to_owned(),
    }
}

/// Returns why the constraints rule out a cluster in `region`, both as a destination and for transit. `None`: they allow
/// it.
#[must_use]
pub fn exclusion_reason(
    constraints: &Constraints,
    importer_region: Option<&str>,
    cluster: &ClusterName,
    region: Option<&str>,
) -> Option<String> {
    if constraints.never.contains(cluster) {
        return Some("the policy excludes it".into());
    }
    let outside = !constraints.regions.is_empty() && !in_regions(&constraints.regions, importer_region, region);
    outside.then(|| {
        let region = region.unwrap_or("unknown");
        format!("its region ({region}) is not one that the policy allows ({})", constraints.regions.join(", "))
    })
}

fn in_regions(regions: &[String], importer_region: Option<&str>, region: Option<&str>) -> bool {
    region.is_some()
        && regions.iter().any(|allowed| {
            if allowed == SAME_AS_IMPORTER { region == importer_region } else { region == Some(allowed.as_str()) }
        })
}

fn tier_selects(inputs: &Inputs<'_>, spec: &TierSpec, exporter: &Exporter) -> bool {
    if let Some(selector) = &spec.property_selector {
        return selector.selects(&exporter.properties, inputs.properties);
    }
    let is_named = |name: &String| match name.as_str() {
        SAME_AS_IMPORTER => exporter.name == *inputs.importer,
        name => exporter.name.as_str() == name,
    };
    spec.clusters.iter().any(is_named)
        || in_regions(&spec.regions, region_of(inputs.properties), region_of(&exporter.properties))
}

fn tier_cluster(inputs: &Inputs<'_>, exporter: &Exporter, weights: &BTreeMap<ClusterName, u32>) -> TierCluster {
    let is_local = exporter.name == *inputs.importer;
    TierCluster {
        name: exporter.name.clone(),
        weight: weights.get(&exporter.name).copied().unwrap_or(1),
        healthy: exporter.healthy,
        total: exporter.total,
        capacity: exporter.total_capacity(),
        // Limits apply only to requests from other clusters.
        limit: if is_local { None } else { limit(inputs.policy, exporter) },
    }
}

/// Returns the limit that a policy sets on requests from other clusters to this one, in requests a second.
#[must_use]
pub fn limit(policy: &FailoverPolicy, exporter: &Exporter) -> Option<f64> {
    let cap = policy.cap_for(&exporter.name)?;
    cap.requests_per_second.or_else(|| Some(cap.share_of_capacity? * exporter.total_capacity()?))
}

impl Exporter {
    /// Returns the requests a second that all healthy endpoints can handle.
    fn total_capacity(&self) -> Option<f64> {
        self.capacity.map(|each| each * f64::from(self.healthy))
    }
}

/// Returns the sort key for distance: the importing cluster first, then by round trip in steps, then its own region
/// before others, then by name. The steps keep the order stable while round trips vary.
fn proximity(inputs: &Inputs<'_>, exporter: &Exporter) -> (bool, u32, bool, ClusterName) {
    let is_other_region = region_of(&exporter.properties) != region_of(inputs.properties);
    (exporter.name != *inputs.importer, rtt_step(exporter.rtt_us), is_other_region, exporter.name.clone())
}

/// Maps a round trip to a step: 5 ms each up to 25 ms, then 20 % each. An unknown round trip is the last step. Tiers
/// depend on the step alone.
#[must_use]
pub fn rtt_step(rtt_us: u64) -> u32 {
    match rtt_us {
        0 => u32::MAX,
        1..25_000 => u32::try_from(rtt_us / 5_000).unwrap_or_default(),
        more => 5 + ((more as f64 / 25_000.0).ln() / 1.2f64.ln()) as u32,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exporter(name: &str, region: &str, rtt_us: u64) -> Exporter {
        let name: ClusterName = name.parse().unwrap();
        let properties = properties(&name, region, &BTreeMap::new());
        Exporter { name, properties, rtt_us, healthy: 2, total: 2, capacity: Some(100.0) }
    }

    fn exporters() -> Vec<Exporter> {
        vec![
            exporter("far", "asia", 80_000),
            exporter("near", "us", 30_000),
            exporter("own", "us", 0),
            exporter("unknown", "eu", 0),
        ]
    }

    fn tier_names(policy: &FailoverPolicy, pins: &[&str]) -> (Vec<Vec<String>>, Vec<String>) {
        let exporters = exporters();
        let pins: Vec<_> = pins.iter().map(|name| name.parse().unwrap()).collect();
        let importer = "own".parse().unwrap();
        let order = build(&Inputs {
            policy,
            importer: &importer,
            properties: &exporters[2].properties,
            exporters: &exporters,
            pins: &pins,
        });
        let names = |tier: &Tier| tier.clusters.iter().map(|member| member.name.to_string()).collect();
        (order.tiers.iter().map(names).collect(), order.excluded.keys().map(ToString::to_string).collect())
    }

    fn policy(yaml: &str) -> FailoverPolicy {
        serde_json::from_str(yaml).unwrap()
    }

    #[test]
    fn without_a_policy_the_local_cluster_comes_first_and_then_the_nearest() {
        let (tiers, _) = tier_names(&FailoverPolicy::default(), &[]);
        assert_eq!(tiers, [["own"], ["near"], ["far"], ["unknown"]]);
        assert_eq!(tier_names(&FailoverPolicy::default(), &["far"]).0, [["far"], ["own"], ["near"], ["unknown"]]);
    }

    #[test]
    fn tiers_keep_their_order_and_unselected_clusters_follow() {
        let by_region = policy(
            r#"{"tiers": [{"propertySelector": {"matchProperties": {"region.topology.k8s.io": "@SameAsImporter@"}}},
                          {"clusters": ["unknown"]}]}"#,
        );
        assert_eq!(tier_names(&by_region, &[]).0, [vec!["near", "own"], vec!["unknown"], vec!["far"]]);
        let nearest = policy(r#"{"tiers": [{"regions": ["asia"]}, {"nearest": true}, {"clusters": ["unknown"]}]}"#);
        assert_eq!(tier_names(&nearest, &[]).0, [["far"], ["own"], ["near"], ["unknown"]]);
    }

    #[test]
    fn constraints_take_precedence_over_availability_and_pins() {
        let resident = policy(r#"{"constraints": {"regions": ["@SameAsImporter@"], "never": ["near"]}}"#);
        let (tiers, excluded) = tier_names(&resident, &["far"]);
        assert_eq!(
            (tiers, excluded),
            (vec![vec!["own".to_owned()]], ["far", "near", "unknown"].map(String::from).into())
        );
        let resident = FailoverPolicy {
            constraints: Constraints { regions: vec!["mars".into()], never: vec![] },
            ..Default::default()
        };
        assert!(tier_names(&resident, &[]).0.is_empty(), "no cluster is used outside of the region");
    }

    #[test]
    fn a_limit_is_a_rate_or_a_share_of_the_capacity_and_never_applies_locally() {
        let caps = policy(r#"{"caps": [{"clusters": ["near"], "requestsPerSecond": 50}, {"shareOfCapacity": 0.5}]}"#);
        let exporters = exporters();
        let importer = "own".parse().unwrap();
        let properties = &exporters[2].properties;
        let inputs = Inputs { policy: &caps, importer: &importer, properties, exporters: &exporters, pins: &[] };
        let caps: Vec<_> = build(&inputs).tiers.iter().map(|tier| tier.clusters[0].limit).collect();
        assert_eq!(caps, [None, Some(50.0), Some(100.0), Some(100.0)]);
    }
}
