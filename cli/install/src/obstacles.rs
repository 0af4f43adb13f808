//! Finds the changes of an upgrade that the API server refuses, before anything is changed. Some can be applied after
//! another step, such as deleting an object with a field that cannot change. The others end the upgrade.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use futures_util::future::join_all;
use isthmus_access::json::{list_at, text_at};
use isthmus_kubernetes::{
    kubectl::{
        dynamic::{DynamicClient, ObjectError},
        reference::Reference,
    },
    webhook_ca_bundle::managers_without_control,
};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::{Value, json};

use super::{
    istio_namespace,
    manifests::{CRD_KIND, Manifest},
    member,
    progress::Progress,
};
use crate::ownership::is_created_by_mesh;

/// How the API server says that a field cannot change. The words depend on the kind and on its version.
const IMMUTABLE: [&str; 3] = ["updates to statefulset spec", "field is immutable", "may not change once set"];

/// The kind of the object that has the webhooks for injection.
const WEBHOOKS_KIND: &str = "MutatingWebhookConfiguration";

/// The obstacles of an upgrade, by object.
pub type Obstacles = BTreeMap<Reference, Obstacle>;

/// Why an object cannot simply be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The class of a load balancer changes.
    LoadBalancerClass,
    /// The fixed address of a Service changes.
    ClusterIp,
    /// A Service gets another name or namespace, and the old Service holds its node ports.
    NodePorts,
    /// The volume claim template of the federation member changes.
    VolumeClaim,
    /// A webhook is dropped, of which control of an earlier release is a second owner.
    SharedWebhook,
}

/// Applies all objects as a dry run, and returns the obstacles.
///
/// # Errors
/// If an object is invalid.
pub async fn find(client: &DynamicClient, objects: &[Manifest]) -> Result<Obstacles> {
    // No value changes a CRD, and some are left alone.
    let objects = objects.iter().filter(|object| object.reference.kind.kind != CRD_KIND);
    let results = join_all(objects.map(async |object| (object, obstacle_of(client, object).await))).await;
    let mut obstacles = Obstacles::new();
    for (object, result) in results {
        let obstacle = result.context("nothing was changed")?;
        obstacles.extend(obstacle.map(|obstacle| (object.reference.clone(), obstacle)));
    }
    Ok(obstacles)
}

async fn obstacle_of(client: &DynamicClient, object: &Manifest) -> Result<Option<Obstacle>, ObjectError> {
    let Manifest { reference, document } = object;
    if has_fixed_node_port(document) && before_move(client, reference, document).await?.is_some() {
        return Ok(Some(Obstacle::NodePorts));
    }
    // A running control gives up its ownership of webhooks at any time. After the dry run, the object might therefore no longer
    // show why that was refused.
    let existing = match reference.kind.kind.as_str() {
        WEBHOOKS_KIND => client.find(reference).await?.unwrap_or_default(),
        _ => Value::Null,
    };
    let Err(error) = client.apply(reference, document, true).await else { return Ok(None) };
    let obstacle = classify(&reference.kind.kind, &existing, error)?;
    // The old object is deleted only if the new one is valid. The API server validates it before it finds that its name
    // and its node ports are taken.
    if matches!(obstacle, Some(Obstacle::LoadBalancerClass | Obstacle::ClusterIp | Obstacle::VolumeClaim))
        && let Err(error) = client.create(reference, document, true).await
        && error.code != Some(409)
        // A new address that is taken belongs to another Service, and stays taken.
        && (obstacle == Some(Obstacle::ClusterIp) || !error.message.contains("already allocated"))
    {
        return Err(error);
    }
    Ok(obstacle)
}

fn has_fixed_node_port(document: &Value) -> bool {
    list_at(document, "/spec/ports").iter().any(|port| port.get("nodePort").is_some())
}

/// Returns the Service that the ingress or the egress gateway has under other names.
async fn before_move(
    client: &DynamicClient,
    service: &Reference,
    document: &Value,
) -> Result<Option<Reference>, ObjectError> {
    let component = text_at(document, "/metadata/labels/app.kubernetes.io~1component");
    if !["ingress", "egress"].contains(&component) {
        return Ok(None);
    }
    let selector = format!("app.kubernetes.io/name=isthmus,app.kubernetes.io/component={component}");
    let mut existing = client.list(&service.kind, Some(SYSTEM_NAMESPACE), &selector).await?;
    existing.extend(istio_namespace::list(client, &service.kind, &selector).await?);
    let own = existing.iter().filter(|old| is_created_by_mesh(old));
    Ok(own.filter_map(Reference::from_document).find(|old| old != service))
}

/// Judges the error of a dry run. `None`: the real request may succeed, because it follows objects that it needs.
fn classify(kind: &str, existing: &Value, error: ObjectError) -> Result<Option<Obstacle>, ObjectError> {
    let is_immutable = IMMUTABLE.iter().any(|words| error.message.contains(words));
    match (error.code, kind) {
        (Some(422), "Service") if is_immutable && error.message.contains("spec.clusterIP") => {
            Ok(Some(Obstacle::ClusterIp))
        }
        (Some(422), "Service") if is_immutable => Ok(Some(Obstacle::LoadBalancerClass)),
        (Some(422), "StatefulSet") if is_immutable => Ok(Some(Obstacle::VolumeClaim)),
        (Some(422), WEBHOOKS_KIND) if managers_without_control(existing).is_some() => Ok(Some(Obstacle::SharedWebhook)),
        (Some(400 | 422), _) => Err(error),
        // This is the answer to a field that the kind does not have.
        (Some(500), _) if error.message.contains("typed patch object") => Err(error),
        // The namespaces in rbac.secretNamespaces and rbac.gatewayNamespaces must exist.
        (Some(404), "RoleBinding") if error.message.starts_with("namespaces ") => Err(error),
        _ => Ok(None),
    }
}

impl Obstacle {
    /// Returns the outcome that is printed for the object.
    pub fn outcome(self) -> &'static str {
        match self {
            Self::LoadBalancerClass | Self::ClusterIp | Self::NodePorts | Self::VolumeClaim => "replaced",
            Self::SharedWebhook => "configured",
        }
    }

    /// Prepares the cluster, so that `document` can be applied.
    ///
    /// # Errors
    /// If a request fails, or a deleted object does not go away.
    pub async fn remove(
        self,
        client: &DynamicClient,
        object: &Reference,
        document: &Value,
        progress: &Progress,
    ) -> Result<()> {
        match self {
            Self::LoadBalancerClass => {
                progress.step("note", format_args!("{object} gets a new load balancer, so its address may change"));
                client.delete(object, false).await?;
                member::wait_until_deleted(client, object).await
            }
            Self::ClusterIp => {
                client.delete(object, false).await?;
                member::wait_until_deleted(client, object).await
            }
            Self::NodePorts => {
                let Some(old) = before_move(client, object, document).await? else { return Ok(()) };
                client.delete(&old, false).await?;
                member::wait_until_deleted(client, &old).await
            }
            Self::VolumeClaim => member::prepare_for_claim(client, document, progress).await,
            Self::SharedWebhook => {
                let existing = client.find(object).await?.unwrap_or_default();
                // The new control does the same when it starts, and may have been first.
                if let Some(managers) = managers_without_control(&existing) {
                    client.patch(object, &json!({ "metadata": { "managedFields": managers } })).await?;
                }
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Method, Request, Response};
    use kube::{Client, client::Body};

    use super::*;

    fn judge(kind: &str, existing: &Value, code: u16, message: &str) -> Result<Option<Obstacle>, String> {
        let error = ObjectError {
            subject: kind.into(),
            operation: "applied",
            message: message.into(),
            remedy: String::new(),
            code: Some(code),
        };
        classify(kind, existing, error).map_err(|error| error.message)
    }

    #[test]
    fn objects_with_a_changed_immutable_field_are_replaced() {
        let class = "spec.loadBalancerClass: Invalid value: \"a/b\": may not change once set";
        assert_eq!(judge("Service", &json!({}), 422, class), Ok(Some(Obstacle::LoadBalancerClass)));
        let claims = "spec: Forbidden: updates to statefulset spec for fields other than 'replicas' are forbidden";
        assert_eq!(judge("StatefulSet", &json!({}), 422, claims), Ok(Some(Obstacle::VolumeClaim)));
    }

    #[test]
    fn a_dropped_webhook_is_an_obstacle_only_while_control_owns_it() {
        let message = "webhooks[3].sideEffects: Required value";
        let shared =
            json!({ "metadata": { "managedFields": [{ "manager": "isthmus-control", "operation": "Apply" }] } });
        assert_eq!(judge("MutatingWebhookConfiguration", &shared, 422, message), Ok(Some(Obstacle::SharedWebhook)));
        assert!(judge("MutatingWebhookConfiguration", &json!({}), 422, message).is_err());
    }

    #[tokio::test]
    async fn a_dropped_webhook_is_an_obstacle_also_if_control_gives_it_up_right_after_the_dry_run() {
        let mut managers = json!([{ "manager": "isthmus-control", "operation": "Apply" }]);
        let serve = move |request: Request<Body>| {
            let (code, answer) = if request.method() == Method::PATCH {
                managers = json!([]);
                let message = "webhooks[3].sideEffects: Required value";
                (422, json!({ "status": "Failure", "code": 422, "reason": "Invalid", "message": message }))
            } else {
                (200, json!({ "metadata": { "name": "isthmus-injection", "managedFields": managers } }))
            };
            let response = Response::builder().status(code).body(Body::from(answer.to_string().into_bytes()));
            std::future::ready(Ok::<_, Infallible>(response.unwrap()))
        };
        let client = DynamicClient::new(Client::new(tower::service_fn(serve), "default"), "test");
        let document = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": WEBHOOKS_KIND,
            "metadata": { "name": "isthmus-injection" },
        });
        let webhooks = Manifest { reference: Reference::from_document(&document).unwrap(), document };
        assert_eq!(obstacle_of(&client, &webhooks).await.unwrap(), Some(Obstacle::SharedWebhook));
    }

    #[test]
    fn invalid_objects_end_the_upgrade_unless_an_earlier_object_is_what_they_lack() {
        assert!(judge("Service", &json!({}), 422, "spec.ports[0].nodePort: not in the valid range").is_err());
        assert!(judge("Deployment", &json!({}), 500, "failed to create typed patch object").is_err());
        assert!(judge("RoleBinding", &json!({}), 404, "namespaces \"shop\" not found").is_err());
        assert_eq!(
            judge("RoleBinding", &json!({}), 404, "clusterroles \"isthmus-control-secrets\" not found"),
            Ok(None)
        );
    }
}
