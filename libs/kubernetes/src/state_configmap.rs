//! Keeps a small text in a ConfigMap, for state that has to outlive all pods of control.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
};
use serde_json::json;

use crate::{owner_reference, shared_secret::FIELD_MANAGER};

const KEY: &str = "state.json";

/// One ConfigMap. Uninstalling the mesh deletes it.
pub struct StateConfigMap {
    client: Client,
    api: Api<ConfigMap>,
    name: &'static str,
    /// The resource version at the last read.
    version: Option<String>,
}

impl StateConfigMap {
    /// Names the ConfigMap, which the first write creates.
    #[must_use]
    pub fn new(client: &Client, namespace: &str, name: &'static str) -> Self {
        Self { client: client.clone(), api: Api::namespaced(client.clone(), namespace), name, version: None }
    }

    /// Returns the text, if there is one.
    ///
    /// # Errors
    /// Fails if the API server does not answer, or refuses.
    pub async fn read(&mut self) -> Result<Option<String>, kube::Error> {
        let found = self.api.get_opt(self.name).await?.unwrap_or_default();
        self.version = found.metadata.resource_version;
        Ok(found.data.and_then(|mut data| data.remove(KEY)))
    }

    /// Replaces the text.
    ///
    /// # Errors
    /// Fails as [`Self::read`] does, and if the ConfigMap has changed since it was read.
    pub async fn write(&self, text: &str) -> Result<(), kube::Error> {
        let owners = Vec::from_iter(owner_reference::find(&self.client).await?);
        let configmap = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {
                "name": self.name,
                "resourceVersion": self.version.as_deref().unwrap_or_default(),
                "ownerReferences": owners,
            },
            "data": { KEY: text },
        });
        self.api.patch(self.name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(configmap)).await.map(drop)
    }
}
