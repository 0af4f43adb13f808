//! Pure: settings of the pods of control, federation member and gateways.

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::{
    Manifest, Setting, array_items_mut, entry_at, find_mut, for_each_container, is_workload, merge, replace_in_config,
    set_at,
};

/// The settings that every component has.
pub(super) const COMMON_SETTINGS: [&str; 8] = [
    "affinity",
    "nodeSelector",
    "podAnnotations",
    "podDisruptionBudget.enabled",
    "podLabels",
    "priorityClassName",
    "resources",
    "tolerations",
];
/// The path to the pod specification of a workload.
const POD_SPEC: [&str; 3] = ["spec", "template", "spec"];
/// The annotations by which Prometheus commonly discovers pods.
const PROMETHEUS_ANNOTATIONS: [&str; 3] = ["prometheus.io/scrape", "prometheus.io/port", "prometheus.io/path"];

/// Changes one component.
pub(super) fn set(objects: &mut Vec<Manifest>, role: &str, field: &str, setting: &Setting) -> Result<()> {
    let name = format!("isthmus-{role}");
    if field == "podDisruptionBudget.enabled" {
        let is_disabled = setting.value == "false";
        objects.retain(|object| !(is_disabled && object.matches("PodDisruptionBudget", &name)));
        return Ok(());
    }
    let found = objects.iter_mut().find(|object| is_workload(object) && object.reference.name == name);
    let document = &mut found.with_context(|| format!("the base manifests have no {name}"))?.document;
    let pod = entry_at(document, &POD_SPEC)?;
    match field {
        "priorityClassName" => return set_at(pod, &[field], json!(setting.value)),
        "nodeSelector" => merge(entry_at(pod, &[field])?, setting.to_json()?),
        "affinity" | "tolerations" => set_at(pod, &[field], setting.to_json()?)?,
        "resources" => {
            let (container, amounts) = (array_items_mut(pod, "/containers").next(), setting.to_json()?);
            merge(entry_at(container.context("a component has no container")?, &[field])?, amounts);
        }
        "podAnnotations" => {
            merge(entry_at(document, &["spec", "template", "metadata", "annotations"])?, setting.to_json()?)
        }
        "podLabels" => merge(entry_at(document, &["spec", "template", "metadata", "labels"])?, setting.to_json()?),
        _ => bail!("{field} is not a setting of every component"),
    }
    Ok(())
}

/// Changes all components.
pub(super) fn set_on_all(objects: &mut [Manifest], field: &str, setting: &Setting) -> Result<()> {
    let value = setting.value.as_str();
    match field {
        "pullPolicy" => {
            replace_in_config(objects, "imagePullPolicy: IfNotPresent", &format!("imagePullPolicy: {value}"))?;
            for_each_container(objects, |container| set_at(container, &["imagePullPolicy"], json!(value)))
        }
        "pullSecrets" => {
            // `mesh.yaml` has the line only if there are secrets, because control of an older release refuses it.
            let line = format!("imagePullSecrets: {}\n  controlAddress:", json!(setting.items()));
            replace_in_config(objects, "controlAddress:", &line)?;
            let secrets: Vec<_> = setting.items().into_iter().map(|name| json!({ "name": name })).collect();
            for_each_workload(objects, |workload| {
                set_at(entry_at(workload, &POD_SPEC)?, &["imagePullSecrets"], json!(secrets))
            })
        }
        "prometheusAnnotations" if value == "false" => for_each_workload(objects, |workload| {
            let annotations = entry_at(workload, &["spec", "template", "metadata", "annotations"])?;
            if let Some(annotations) = annotations.as_object_mut() {
                annotations.retain(|name, _| !PROMETHEUS_ANNOTATIONS.contains(&name.as_str()));
            }
            Ok(())
        }),
        _ => Ok(()),
    }
}

fn for_each_workload(objects: &mut [Manifest], change: impl Fn(&mut Value) -> Result<()>) -> Result<()> {
    objects.iter_mut().filter(|object| is_workload(object)).try_for_each(|object| change(&mut object.document))
}

/// Sets the number of replicas of a Deployment.
pub(super) fn set_replicas(objects: &mut [Manifest], role: &str, value: &str) -> Result<()> {
    let deployment = &mut find_mut(objects, "Deployment", &format!("isthmus-{role}"))?.document;
    set_at(deployment, &["spec", "replicas"], json!(value.parse::<u32>()?))
}

/// Sets an environment variable in all components that have it.
pub(super) fn set_variable(objects: &mut [Manifest], name: &str, value: &str) -> Result<()> {
    for_each_container(objects, |container| {
        for variable in array_items_mut(container, "/env") {
            if variable.get("name").and_then(Value::as_str) == Some(name) {
                *variable = json!({ "name": name, "value": value });
            }
        }
        Ok(())
    })
}
