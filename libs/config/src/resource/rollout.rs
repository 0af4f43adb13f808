//! Flagger's Canary and the Rollout of Argo Rollouts, reduced to what the mesh needs of both: the Services between which
//! they move traffic, and how far they have come.
//!
//! Their own controllers validate these objects, so the mesh finds no fault in them, and takes what it cannot read as absent.

use std::collections::BTreeMap;

use isthmus_mesh::rollout::{Observation, Phase, Revision, Tool, VERSION_LABEL};

use super::Metadata;

/// The API group of the kind Canary.
pub const FLAGGER_GROUP: &str = "flagger.app";
/// The API group of the kind Rollout.
pub const ARGO_GROUP: &str = "argoproj.io";
/// The annotation that Argo Rollouts puts on a DestinationRule whose subsets it changes.
pub const MANAGED_BY_ANNOTATION: &str = "argo-rollouts.argoproj.io/managed-by-rollouts";
/// The label by which Argo Rollouts tells the pods of two versions apart.
pub const POD_HASH_LABEL: &str = "rollouts-pod-template-hash";

/// The fields of a Canary or a Rollout that are read, besides its metadata. The rest need not be stored.
pub const READ_FIELDS: &[&str] = &[
    "spec.targetRef.name",
    "spec.service.name",
    "spec.selector.matchLabels",
    "spec.template.metadata.labels",
    "spec.strategy.blueGreen.activeService",
    "spec.strategy.blueGreen.previewService",
    "spec.strategy.canary.stableService",
    "spec.strategy.canary.canaryService",
    "spec.strategy.canary.pingPong",
    "spec.strategy.canary.trafficRouting.istio.destinationRule.name",
    "status.phase",
    "status.canaryWeight",
    "status.lastAppliedSpec",
    "status.trackedConfigs",
    "status.abort",
    "status.observedGeneration",
    "status.currentPodHash",
    "status.stableRS",
    "status.replicas",
    "status.updatedReplicas",
    "status.canary.weights.canary",
    "status.canary.weights.stable",
];

/// A Canary or a Rollout. All names are in its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    /// Its controller.
    pub tool: Tool,
    /// The Service that clients call, as far as the object says it.
    pub service: Option<String>,
    /// The Service of the stable pods.
    pub stable_service: Option<String>,
    /// The other Services between which the controller moves traffic.
    pub other_services: Vec<String>,
    /// The DestinationRule between whose subsets it moves traffic.
    pub destination_rule: Option<String>,
    /// The labels of the pods of a Rollout, in all versions.
    pub pod_labels: BTreeMap<String, String>,
    /// What its status says.
    pub phase: Phase,
    /// A hash of the version of the workload that the status is about.
    pub hash: u64,
    /// The percentage of requests for the canary.
    pub weight: u32,
    /// The value of [`POD_HASH_LABEL`] and the weight of each version, as a Rollout has given them to its traffic router.
    pub versions: Vec<(String, u32)>,
}

impl Rollout {
    /// Returns the name of its kind.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        if self.tool == Tool::Flagger { "Canary" } else { "Rollout" }
    }

    /// Returns the Services between which the controller moves traffic.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.stable_service.iter().chain(&self.other_services).map(String::as_str)
    }

    /// Returns what the object with this metadata says about its current revision.
    #[must_use]
    pub fn observe(&self, metadata: &Metadata) -> Observation {
        let revision = metadata.labels.get(VERSION_LABEL).filter(|name| Revision::is_valid_name(name)).cloned();
        Observation { tool: self.tool, revision, phase: self.phase, hash: self.hash, weight: self.weight }
    }
}
