//! When an endpoint is ejected, and for how long.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::is_default;

/// Outlier detection (`outlierDetection` of a DestinationRule). Enabled by default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutlierDetection {
    /// Consecutive failures (5xx or connection errors) after which an endpoint is ejected; 0: never.
    pub consecutive_errors: u32,
    /// Duration of the first ejection. The n-th lasts n times as long.
    pub base_ejection: Duration,
    /// Maximum percentage of ejected endpoints. One of several may always be ejected.
    pub max_ejection_percent: u32,
    /// The further settings of a DestinationRule. `None`: the mesh's default, by which an ejected endpoint is only tried
    /// after the others, and the last one of a cluster is not ejected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rules: Option<Box<OutlierRules>>,
}

impl Default for OutlierDetection {
    /// Envoy's defaults, except that half of the endpoints may be ejected.
    fn default() -> Self {
        Self { consecutive_errors: 5, base_ejection: Duration::from_secs(30), max_ejection_percent: 50, rules: None }
    }
}

/// Outlier detection that a DestinationRule asks for. An ejected endpoint gets no requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutlierRules {
    /// Ejections end, and failure percentages are judged, at multiples of this time.
    pub interval: Duration,
    /// Consecutive 502, 503, 504 and connection errors after which an endpoint is ejected; 0: never.
    #[serde(default, skip_serializing_if = "is_default")]
    pub consecutive_gateway_errors: u32,
    /// If set, attempts without a response are counted apart, and eject after so many in a row; 0: never.
    #[serde(default, skip_serializing_if = "is_default")]
    pub consecutive_local_failures: Option<u32>,
    /// While a smaller percentage of the endpoints is healthy, ejected ones get requests too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_health_percent: u32,
    /// The statuses that are failures. Empty: 500 to 599.
    #[serde(default, skip_serializing_if = "is_default")]
    pub error_statuses: Vec<u16>,
    /// The percentage of failures in an interval at which an endpoint is ejected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failure_percent: Option<u32>,
}
