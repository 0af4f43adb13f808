//! Pure: settings of the injection webhooks, mainly which pods they match.

use anyhow::{Context, Result};
use isthmus_inject::names::{ISTIO_INJECT, ISTIO_LABELLED, ISTIO_REVISION};
use serde_json::{Value, json};

use super::{Manifest, array_items_mut, optional::INJECTION_WEBHOOK, replace_in_config, set_at};

/// The label of Isthmus that requests a sidecar.
pub(super) const INJECT_LABEL: &str = "isthmus.dev/inject";
/// The common suffix of the webhook names.
pub(super) const WEBHOOK_SUFFIX: &str = ".injection.isthmus.dev";
/// The webhooks for pods without a revision label.
const DEFAULT_REVISION_WEBHOOKS: [&str; 5] = ["namespace", "both", "istio-namespace", "istio-pod", "everybody"];
/// Istio's labels that request a sidecar.
const ISTIO_LABELS: [&str; 3] = ["istio-injection", "istio.io/rev", "sidecar.istio.io/inject"];
/// The name prefixes of webhooks that match only Istio's labels.
const ISTIO_WEBHOOK_PREFIXES: [&str; 2] = ["istio-", "revision-"];

/// Ignores Istio's labels, because next to an Istio installation they request Istio's sidecar.
pub(super) fn without_istio_labels(objects: &mut [Manifest]) -> Result<()> {
    for configuration in webhook_configurations(objects) {
        let webhooks = configuration.get_mut("webhooks").and_then(Value::as_array_mut);
        let name = |webhook: &Value| webhook.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
        let is_istio_webhook =
            |webhook: &Value| ISTIO_WEBHOOK_PREFIXES.iter().any(|prefix| name(webhook).starts_with(prefix));
        if let Some(webhooks) = webhooks {
            webhooks.retain(|webhook| !is_istio_webhook(webhook));
        }
        for webhook in array_items_mut(configuration, "/webhooks") {
            for selector in ["namespaceSelector", "objectSelector"] {
                let expressions = webhook.pointer_mut(&format!("/{selector}/matchExpressions"));
                let has_istio_label =
                    |expression: &Value| ISTIO_LABELS.iter().any(|label| expression.get("key") == Some(&json!(label)));
                if let Some(expressions) = expressions.and_then(Value::as_array_mut) {
                    expressions.retain(|expression| !has_istio_label(expression));
                }
            }
        }
    }
    Ok(())
}

/// Excludes namespaces from injection, in the selectors of the webhooks and in the injector's own configuration.
pub(super) fn exclude_namespaces(objects: &mut [Manifest], names: &[&str]) -> Result<()> {
    for configuration in webhook_configurations(objects) {
        for webhook in array_items_mut(configuration, "/webhooks") {
            let expressions = array_items_mut(webhook, "/namespaceSelector/matchExpressions");
            for expression in expressions.filter(|expression| selects_by_name(expression)) {
                if let Some(values) = expression.get_mut("values").and_then(Value::as_array_mut) {
                    values.extend(names.iter().map(|name| json!(name)));
                }
            }
        }
    }
    replace_in_config(objects, "excludedNamespaces: []", &format!("excludedNamespaces: {}", json!(names)))
}

/// Sets a field of every injection webhook.
pub(super) fn set_on_each_webhook(objects: &mut [Manifest], field: &str, value: &Value) -> Result<()> {
    let mut webhooks =
        webhook_configurations(objects).flat_map(|configuration| array_items_mut(configuration, "/webhooks"));
    webhooks.try_for_each(|webhook| set_at(webhook, &[field], value.clone()))
}

/// Sets whether pods without any injection label get a sidecar. With `enabled`, a further webhook matches them.
pub(super) fn set_policy(objects: &mut [Manifest], policy: &str) -> Result<()> {
    replace_in_config(objects, "policy: disabled", &format!("policy: {policy}"))?;
    if policy == "enabled" {
        webhook_configurations(objects).try_for_each(add_default_webhook)?;
    }
    Ok(())
}

/// Adds a webhook for pods without injection labels. Apart from its selectors it is a copy of the first one.
fn add_default_webhook(configuration: &mut Value) -> Result<()> {
    let Some(webhooks) = configuration.get_mut("webhooks").and_then(Value::as_array_mut) else { return Ok(()) };
    let has_istio_labels = webhooks.iter().any(|webhook| has_name(webhook, "istio-pod"));
    let Some(mut webhook) = webhooks.first().cloned() else { return Ok(()) };
    set_at(&mut webhook, &["name"], json!(format!("everybody{WEBHOOK_SUFFIX}")))?;
    let without = |label: &str| json!({ "key": label, "operator": "DoesNotExist" });
    let without_labels = |istio_labels: [&str; 2]| {
        let istio_labels = istio_labels.into_iter().filter(|_| has_istio_labels);
        std::iter::once(INJECT_LABEL).chain(istio_labels).map(without).collect::<Vec<_>>()
    };
    let pod_expressions = without_labels(["sidecar.istio.io/inject", "istio.io/rev"]);
    set_at(&mut webhook, &["objectSelector", "matchExpressions"], json!(pod_expressions))?;
    let expressions = webhook.pointer_mut("/namespaceSelector/matchExpressions").and_then(Value::as_array_mut);
    let expressions = expressions.context("a webhook of the base manifests has no namespaceSelector")?;
    expressions.retain(selects_by_name);
    expressions.extend(without_labels(["istio-injection", "istio.io/rev"]));
    webhooks.push(webhook);
    Ok(())
}

/// Sets the revision of this installation. Only the revision `default` injects pods without a revision label.
pub(super) fn set_revision(objects: &mut [Manifest], revision: &str) -> Result<()> {
    replace_in_config(objects, "revision: \"default\"", &format!("revision: \"{revision}\""))?;
    for configuration in webhook_configurations(objects) {
        let webhooks = configuration.get_mut("webhooks").and_then(Value::as_array_mut);
        let is_for_default = |webhook: &Value| DEFAULT_REVISION_WEBHOOKS.iter().any(|name| has_name(webhook, name));
        if let Some(webhooks) = webhooks.filter(|_| revision != "default") {
            webhooks.retain(|webhook| !is_for_default(webhook));
        }
        for webhook in array_items_mut(configuration, "/webhooks") {
            for pointer in ["/namespaceSelector/matchExpressions", "/objectSelector/matchExpressions"] {
                let expressions = array_items_mut(webhook, pointer);
                let mut with_revision =
                    expressions.filter(|expression| expression.get("values") == Some(&json!(["default"])));
                with_revision.try_for_each(|expression| set_at(expression, &["values"], json!([revision])))?;
            }
        }
    }
    Ok(())
}

/// Matches only the pods with one of Istio's labels in namespaces with `isthmus.dev/inject=istio-labelled`, so that their
/// other pods start while control is down. Only the revision `default` has webhooks for the namespace's label.
pub(super) fn narrow_labelled_namespaces(objects: &mut [Manifest]) -> Result<()> {
    let condition = |label: &str, operator: &str| json!({ "key": label, "operator": operator });
    let of_values =
        |label: &str, operator: &str, values: Value| json!({ "key": label, "operator": operator, "values": values });
    let by_label = [condition(ISTIO_INJECT, "Exists"), of_values(ISTIO_INJECT, "NotIn", json!(["false"]))];
    let by_revision = [condition(ISTIO_INJECT, "DoesNotExist"), condition(ISTIO_REVISION, "Exists")];
    for configuration in webhook_configurations(objects) {
        let Some(webhooks) = configuration.get_mut("webhooks").and_then(Value::as_array_mut) else { continue };
        let Some(for_all) = webhooks.iter_mut().find(|webhook| has_name(webhook, "namespace")) else { continue };
        let mut model = for_all.clone();
        let expressions = array_items_mut(for_all, "/namespaceSelector/matchExpressions");
        for expression in expressions.filter(|expression| expression.get("values") == Some(&json!(["false"]))) {
            set_at(expression, &["values"], json!(["false", ISTIO_LABELLED]))?;
        }
        let expressions = model.pointer_mut("/namespaceSelector/matchExpressions").and_then(Value::as_array_mut);
        let expressions = expressions.context("a webhook of the base manifests has no namespaceSelector")?;
        expressions.retain(selects_by_name);
        expressions.push(of_values(INJECT_LABEL, "In", json!([ISTIO_LABELLED])));
        for (name, [first, second]) in [("labelled-pod", &by_label), ("labelled-revision", &by_revision)] {
            set_at(&mut model, &["name"], json!(format!("{name}{WEBHOOK_SUFFIX}")))?;
            let of_pod = json!([condition(INJECT_LABEL, "DoesNotExist"), first, second]);
            set_at(&mut model, &["objectSelector", "matchExpressions"], of_pod)?;
            webhooks.push(model.clone());
        }
    }
    Ok(())
}

fn has_name(webhook: &Value, name: &str) -> bool {
    webhook.get("name").and_then(Value::as_str).and_then(|all| all.strip_suffix(WEBHOOK_SUFFIX)) == Some(name)
}

pub(super) fn selects_by_name(expression: &Value) -> bool {
    expression.get("key") == Some(&json!("kubernetes.io/metadata.name"))
}

fn webhook_configurations(objects: &mut [Manifest]) -> impl Iterator<Item = &mut Value> {
    objects
        .iter_mut()
        .filter(|object| object.matches(INJECTION_WEBHOOK.0, INJECTION_WEBHOOK.1))
        .map(|object| &mut object.document)
}
