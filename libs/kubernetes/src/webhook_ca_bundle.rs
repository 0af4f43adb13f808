//! Keeps the `caBundle` of the mesh's webhook configurations up to date. The manifests leave the field out. Control
//! patches it in, and overwrites other values.
//!
//! The patch is no server-side apply. That would make control an owner of each whole webhook, and the API server then
//! refuses an upgrade that drops a webhook: it keeps the entry for control, with nothing but the bundle in it.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_runtime::{drain::Drain, errors::root_cause};
use k8s_openapi::api::admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration};
use kube::{
    Api, Client, Resource,
    api::{Patch, PatchParams},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use tokio::sync::watch;

use crate::{reconcile::Schedule, shared_secret::FIELD_MANAGER};

/// The webhook configurations.
pub(crate) const INJECTION_CONFIGURATION: &str = "isthmus-injection";
pub(crate) const VALIDATION_CONFIGURATION: &str = "isthmus-validation";
/// Changes made by others are reverted within this time.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);

/// Writes the bundle until the drain. A configuration that does not exist is skipped: its webhook is disabled.
pub async fn run(client: Client, roots: watch::Receiver<String>, drain: Drain) {
    let mut schedule = Schedule::new(RESYNC_INTERVAL, (Duration::from_millis(500), RESYNC_INTERVAL));
    loop {
        let bundle = STANDARD.encode(&*roots.borrow());
        let result = reconcile_once(&client, &bundle).await.map_err(|error| root_cause(&error));
        let delay = schedule.delay_after(result, |reason| {
            tracing::warn!(
                reason,
                "the CA bundle of the webhooks is not written yet; no sidecars are injected until then"
            );
        });
        if drain.unless_draining(tokio::time::sleep(delay)).await.is_none() {
            return;
        }
    }
}

async fn reconcile_once(client: &Client, bundle: &str) -> Result<(), kube::Error> {
    apply_bundle::<MutatingWebhookConfiguration>(client, INJECTION_CONFIGURATION, bundle).await?;
    apply_bundle::<ValidatingWebhookConfiguration>(client, VALIDATION_CONFIGURATION, bundle).await
}

async fn apply_bundle<K>(client: &Client, name: &str, bundle: &str) -> Result<(), kube::Error>
where
    K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    let api = Api::<K>::all(client.clone());
    let Some(found) = api.get_opt(name).await? else { return Ok(()) };
    let found = serde_json::to_value(&found).map_err(kube::Error::SerdeError)?;
    let Some(patch) = desired_patch(&found, bundle) else { return Ok(()) };
    let how = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
    match api.patch(name, &how, &Patch::Strategic(patch)).await {
        Ok(_) => tracing::info!(configuration = name, "the CA bundle of a webhook configuration was updated"),
        // The other replica was first, or an upgrade. The next run sees the result.
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Returns the field managers of a webhook configuration without the server-side apply that control of releases up to
/// 0.3.0 used. `None` if there is no such entry.
#[must_use]
pub fn managers_without_control(configuration: &Value) -> Option<Vec<Value>> {
    let managers = configuration.pointer("/metadata/managedFields")?.as_array()?;
    let is_control = |entry: &&Value| {
        entry.get("manager").is_some_and(|manager| manager == FIELD_MANAGER)
            && entry.get("operation").is_some_and(|operation| operation == "Apply")
    };
    managers.iter().find(is_control)?;
    let others: Vec<_> = managers.iter().filter(|entry| !is_control(entry)).cloned().collect();
    // To the API server an empty list means "no change", and a list of one empty entry means "none".
    Some(if others.is_empty() { vec![json!({})] } else { others })
}

/// Returns the strategic merge patch, which merges webhooks by name. `None` if nothing has to change.
fn desired_patch(found: &Value, bundle: &str) -> Option<Value> {
    let webhooks = found.get("webhooks")?.as_array()?;
    let has_bundle =
        |webhook: &Value| webhook.pointer("/clientConfig/caBundle").and_then(Value::as_str) == Some(bundle);
    let managers = managers_without_control(found);
    if managers.is_none() && webhooks.iter().all(has_bundle) {
        return None;
    }
    // With the version, the patch cannot bring back a webhook that an upgrade has dropped meanwhile.
    let version = found.pointer("/metadata/resourceVersion");
    let metadata = match managers {
        Some(managers) => json!({ "resourceVersion": version, "managedFields": managers }),
        None => json!({ "resourceVersion": version }),
    };
    let with_bundle = |webhook: &Value| json!({ "name": webhook.get("name"), "clientConfig": { "caBundle": bundle } });
    let webhooks: Vec<_> = webhooks.iter().map(with_bundle).collect();
    Some(json!({ "metadata": metadata, "webhooks": webhooks }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUNDLE: &str = "Ym9vaw==";

    fn configuration(bundles: &[&str], managers: &[Value]) -> Value {
        let webhook = |bundle: &&str| json!({ "name": "a", "clientConfig": { "caBundle": bundle, "service": {} } });
        let webhooks: Vec<_> = bundles.iter().map(webhook).collect();
        json!({ "metadata": { "resourceVersion": "7", "managedFields": managers }, "webhooks": webhooks })
    }

    #[test]
    fn only_the_bundle_is_patched_and_only_if_it_differs() {
        assert_eq!(desired_patch(&configuration(&[BUNDLE], &[]), BUNDLE), None);
        let bundled = json!({ "name": "a", "clientConfig": { "caBundle": BUNDLE } });
        assert_eq!(
            desired_patch(&configuration(&[BUNDLE, "Cg=="], &[]), BUNDLE).unwrap(),
            json!({ "metadata": { "resourceVersion": "7" }, "webhooks": [bundled, bundled] })
        );
    }

    #[test]
    fn the_server_side_apply_of_an_earlier_control_is_given_up() {
        let manager = |name: &str, operation: &str| json!({ "manager": name, "operation": operation });
        let managers = [manager("helm", "Apply"), manager(FIELD_MANAGER, "Update"), manager(FIELD_MANAGER, "Apply")];
        let patch = desired_patch(&configuration(&[BUNDLE], &managers), BUNDLE).unwrap();
        assert_eq!(patch["metadata"]["managedFields"], json!(managers[..2]));
        assert_eq!(desired_patch(&configuration(&[BUNDLE], &managers[..2]), BUNDLE), None);
        assert_eq!(managers_without_control(&configuration(&[], &managers[2..])), Some(vec![json!({})]));
    }
}
