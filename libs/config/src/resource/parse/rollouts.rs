//! Reads a Canary and a Rollout. [`READ_FIELDS`](crate::resource::rollout::READ_FIELDS) lists the fields.

use std::collections::BTreeMap;

use isthmus_mesh::{
    hash::fnv1a,
    rollout::{Phase, Tool},
};

use super::node::Node;
use crate::resource::rollout::Rollout;

/// The fields of an object, by paths such as `status.phase`.
#[derive(Clone, Copy)]
struct Fields<'a>(&'a Node<'a>);

impl<'a> Fields<'a> {
    fn at(self, path: &str) -> Option<&'a Node<'a>> {
        path.split('.').try_fold(self.0, |node, name| node.get(name))
    }

    fn text(self, path: &str) -> Option<&'a str> {
        self.at(path)?.text().filter(|text| !text.is_empty())
    }

    fn number(self, path: &str) -> Option<u64> {
        self.text(path)?.parse().ok()
    }

    fn map(self, path: &str) -> BTreeMap<String, String> {
        let entries = self.at(path).into_iter().flat_map(Node::children);
        entries.filter_map(|entry| Some((entry.key.to_string(), entry.text()?.to_owned()))).collect()
    }
}

fn percent(number: Option<u64>) -> u32 {
    number.and_then(|number| u32::try_from(number.min(100)).ok()).unwrap_or_default()
}

/// Reads Flagger's Canary.
pub(super) fn canary(root: &Node<'_>) -> Rollout {
    let fields = Fields(root);
    let service = fields.text("spec.service.name").or_else(|| fields.text("spec.targetRef.name"));
    let phase = match fields.text("status.phase") {
        Some("Initialized" | "Succeeded") => Phase::Succeeded,
        Some("Waiting") => Phase::Waiting,
        Some("Progressing" | "WaitingPromotion") => Phase::Running,
        Some("Promoting" | "Finalising") => Phase::Finishing,
        Some("Failed") => Phase::Failed,
        _ => Phase::Unsettled,
    };
    // A change of a ConfigMap or a Secret starts an analysis too.
    let configs = fields.map("status.trackedConfigs");
    let version = fields.text("status.lastAppliedSpec").into_iter().chain(configs.values().map(String::as_str));
    // After a failure, Flagger notes the next version before it leaves the phase. That version has not failed.
    let hash = if phase == Phase::Failed { 0 } else { fnv1a(version.flat_map(str::bytes)) };
    Rollout {
        tool: Tool::Flagger,
        service: service.map(String::from),
        stable_service: service.map(|name| format!("{name}-primary")),
        other_services: Vec::from_iter(service.map(|name| format!("{name}-canary"))),
        destination_rule: None,
        pod_labels: BTreeMap::new(),
        phase,
        hash,
        weight: percent(fields.number("status.canaryWeight")),
        versions: vec![],
    }
}

/// Reads the Rollout of Argo Rollouts.
pub(super) fn rollout(root: &Node<'_>) -> Rollout {
    let fields = Fields(root);
    let name = |path: &str| fields.text(&format!("spec.strategy.{path}")).map(String::from);
    let stable_service = name("canary.stableService").or_else(|| name("blueGreen.activeService"));
    let others = [
        "canary.canaryService",
        "canary.pingPong.pingService",
        "canary.pingPong.pongService",
        "blueGreen.previewService",
    ];
    let mut pod_labels = fields.map("spec.selector.matchLabels");
    pod_labels.extend(fields.map("spec.template.metadata.labels"));
    let phase = rollout_phase(fields);
    // Without a traffic router, the canary gets the share of its pods.
    let by_pods = || {
        let updated = fields.number("status.updatedReplicas").filter(|_| phase == Phase::Running)?;
        updated.saturating_mul(100).checked_div(fields.number("status.replicas")?)
    };
    let version = |role: &str| {
        let weighted = Fields(fields.at("status.canary.weights")?.get(role)?);
        let weight = u32::try_from(weighted.number("weight")?).ok()?;
        Some((weighted.text("podTemplateHash")?.to_owned(), weight))
    };
    Rollout {
        tool: Tool::Argo,
        service: stable_service.clone(),
        stable_service,
        other_services: others.into_iter().filter_map(name).collect(),
        destination_rule: name("canary.trafficRouting.istio.destinationRule.name"),
        pod_labels,
        phase,
        hash: fnv1a(fields.text("status.currentPodHash").unwrap_or_default().bytes()),
        weight: percent(fields.number("status.canary.weights.canary.weight").or_else(by_pods)),
        versions: ["stable", "canary"].into_iter().filter_map(version).collect(),
    }
}

fn rollout_phase(fields: Fields<'_>) -> Phase {
    let generations = fields.number("status.observedGeneration").zip(fields.number("metadata.generation"));
    let is_behind = generations.is_some_and(|(observed, current)| observed < current);
    let Some(current) = fields.text("status.currentPodHash").filter(|_| !is_behind) else { return Phase::Unsettled };
    let is_promoted = fields.text("status.stableRS") == Some(current);
    match fields.text("status.phase") {
        _ if fields.text("status.abort") == Some("true") => Phase::Failed,
        Some("Degraded") => Phase::Failed,
        Some("Healthy") if is_promoted => Phase::Succeeded,
        _ if is_promoted => Phase::Finishing,
        _ => Phase::Running,
    }
}
