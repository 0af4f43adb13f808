//! What is reported about the pods of a service that decline requests.

use std::collections::BTreeMap;

use isthmus_mesh::name::ClusterName;

use crate::words::{list, shares};

/// The state of an application whose sidecar declines, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    Hanging,
    Overloaded,
    Failing,
}

impl Condition {
    pub(crate) fn verb(self) -> &'static str {
        match self {
            Self::Hanging => "hangs",
            Self::Overloaded => "is overloaded",
            Self::Failing => "answers with errors",
        }
    }
}

/// The pods of a service in one cluster that decline for one reason.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) service: String,
    pub(crate) cluster: ClusterName,
    pub(crate) condition: Condition,
    /// Empty unless it is one pod, or a few among more.
    pub(crate) pods: Vec<String>,
    /// The zone, if it has all pods that decline.
    pub(crate) zone: Option<String>,
    /// True if the cluster has other pods, which do not decline.
    pub(crate) is_partial: bool,
    /// The only caller whose requests are declined, if the cluster serves other callers well.
    pub(crate) caller: Option<String>,
    /// The clusters of the clients that were declined.
    pub(crate) clients: Vec<ClusterName>,
    /// The part of their requests that each other cluster took over.
    pub(crate) spilled: BTreeMap<String, f64>,
}

impl Finding {
    /// Returns `us-east`, `pod a of us-east` or `zone b of us-east`.
    pub(crate) fn location(&self) -> String {
        match (&self.zone, self.pod_names()) {
            (Some(zone), _) if self.pods.len() != 1 => format!("zone {zone} of {}", self.cluster),
            (_, Some(pods)) => format!("{pods} of {}", self.cluster),
            _ => self.cluster.to_string(),
        }
    }

    /// Returns `pod a` or `pods a and b`.
    pub(crate) fn pod_names(&self) -> Option<String> {
        let noun = if self.pods.len() == 1 { "pod" } else { "pods" };
        (!self.pods.is_empty()).then(|| format!("{noun} {}", list(self.pods.iter().map(String::as_str))))
    }

    /// Returns a predicate such as `is overloaded in us-east; us-west serves 24 %`.
    pub(crate) fn describe(&self) -> String {
        let destinations = shares(&self.spilled).map(|text| format!("; {text}")).unwrap_or_default();
        format!("{} in {}{destinations}", self.condition.verb(), self.location())
    }
}
