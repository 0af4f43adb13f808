//! Owner of the objects that control writes into other namespaces: its ClusterRole. Kubernetes deletes them when the
//! ClusterRole is deleted, so every way of uninstalling the mesh removes them.

use k8s_openapi::api::rbac::v1::ClusterRole;
use kube::{Api, Client};
use serde_json::{Value, json};

/// Name of the ClusterRole.
const OWNER_CLUSTER_ROLE: &str = "isthmus-control";

/// Returns an owner reference; `None` if the ClusterRole does not exist, as after a custom installation.
pub(crate) async fn find(client: &Client) -> Result<Option<Value>, kube::Error> {
    let found = Api::<ClusterRole>::all(client.clone()).get_metadata_opt(OWNER_CLUSTER_ROLE).await?;
    let uid = found.and_then(|role| role.metadata.uid);
    Ok(uid.map(
        |uid| json!({ "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": OWNER_CLUSTER_ROLE, "uid": uid }),
    ))
}
