//! The question and the answer of `GET traffic`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The price of a gigabyte, which is 10⁹ bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "f64")]
pub struct Price(pub f64);

impl TryFrom<f64> for Price {
    type Error = String;

    fn try_from(price: f64) -> Result<Self, String> {
        if (0.0..=1e6).contains(&price) {
            Ok(Self(price))
        } else {
            Err(format!("{price} is not a price for a GB; give a number from 0 to 1000000, such as 0.02"))
        }
    }
}

/// What the transfer of a gigabyte costs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Prices {
    /// The unit of all amounts.
    pub currency: String,
    /// For each crossing between two zones of a region.
    #[schemars(with = "f64")]
    pub between_zones: Price,
    /// From one region to another.
    #[schemars(with = "f64")]
    pub between_regions: Price,
}

impl Default for Prices {
    fn default() -> Self {
        Self { currency: "USD".into(), between_zones: Price(0.0), between_regions: Price(0.0) }
    }
}

/// What a row sums up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    /// One caller, service and pair of clusters.
    #[default]
    Call,
    /// One caller.
    Caller,
    /// One service.
    Service,
    /// One pair of clusters.
    Clusters,
}

/// The parameters of the question.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CostQuery {
    /// What a row sums up.
    pub by: Grouping,
    /// Only the calls to this service, `namespace/name`.
    pub service: Option<String>,
    /// Only the calls from or to this namespace.
    pub namespace: Option<String>,
    /// Replaces the configured price between zones.
    pub zone_price: Option<Price>,
    /// Replaces the configured price between regions.
    pub region_price: Option<Price>,
}

/// The bytes between clusters in about the last hour.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Costs {
    /// The longest time that a cluster has counted. A control plane begins anew when it starts.
    pub window_ms: u64,
    /// The prices, if any is above 0.
    pub prices: Option<Prices>,
    /// The dearest first, and then the largest.
    pub rows: Vec<CostRow>,
    /// The number of further rows.
    pub omitted: u64,
    /// The sum of all rows, with the omitted ones.
    pub total: Usage,
    /// What tunnels have sent besides the bytes of streams, whatever the question selects.
    pub overhead: Usage,
    /// The clusters whose callers are missing, because they do not report or run a release before 0.4.0.
    pub missing: Vec<String>,
}

/// The bytes of some calls. A name is `null` if the row sums over it, and `other` for calls beyond the limits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CostRow {
    /// The caller's `namespace/service account`.
    pub caller: Option<String>,
    /// The service that it calls.
    pub service: Option<String>,
    /// The caller's cluster.
    pub from: Option<String>,
    /// The cluster that serves it.
    pub to: Option<String>,
    /// Its bytes and their cost.
    pub usage: Usage,
}

/// Bytes and their cost.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// From callers to services.
    pub sent_bytes: u64,
    /// From services to callers.
    pub received_bytes: u64,
    /// Those of both that went to another region.
    pub cross_region_bytes: u64,
    /// Those that crossed zones between the caller and its gateway.
    pub caller_cross_zone_bytes: u64,
    /// Those that crossed zones between two gateways in one region.
    pub link_cross_zone_bytes: u64,
    /// Those that crossed zones between the remote gateway and the endpoint.
    pub server_cross_zone_bytes: u64,
    /// The part that crossed zones at least once, among the bytes of which that is known.
    pub cross_zone_ratio: Option<f64>,
    /// What these bytes cost.
    pub cost: Option<f64>,
    /// What 30 days cost at the same rate.
    pub monthly_cost: Option<f64>,
}
