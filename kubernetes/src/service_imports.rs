//! Writes a ServiceImport (KEP-1645) for each service that the clusters of the mesh export, so that people and programs
//! can list them. Only the leader writes, only into existing namespaces, and only on changes. ServiceImports of
//! services that are no longer exported are deleted. They have an owner reference, so uninstalling the mesh deletes
//! them too.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_core::persistent_map::PersistentMap;
use isthmus_runtime::{drain::Drain, errors::root_cause};
use kube::{
    Api, Client,
    api::{ApiResource, DeleteParams, ListParams, Patch, PatchParams},
    core::{DynamicObject, GroupVersionKind},
};
use serde_json::{Value, json};
use tokio::{sync::watch, time::Instant};

use crate::{
    leader::LeaderStatus,
    metadata::NamespacedName,
    owner_reference,
    reconcile::{Schedule, wait_for_change},
    shared_secret::FIELD_MANAGER,
};

/// Label of the ServiceImports that the mesh manages.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", FIELD_MANAGER);
/// Interval of full checks: namespaces may be new, and others may have deleted objects.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// A service as this cluster imports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceImport {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Name, number and `appProtocol` of each port.
    pub ports: Vec<(String, u16, Option<&'static str>)>,
    /// Its clusterset IP, which captured pods can call.
    pub ip: String,
    /// The exporting clusters.
    pub clusters: BTreeSet<String>,
}

impl ServiceImport {
    fn to_object(&self, body: Value) -> Value {
        let mut object = json!({
            "apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceImport",
            "metadata": { "name": self.name, "namespace": self.namespace },
        });
        if let (Some(object), Value::Object(body)) = (object.as_object_mut(), body) {
            object.extend(body);
        }
        object
    }

    fn to_manifest(&self, owner: Option<&Value>) -> Value {
        let ports = self.ports.iter().map(|(name, port, protocol)| {
            let mut manifest = json!({ "port": port, "protocol": "TCP" });
            if let Some(fields) = manifest.as_object_mut() {
                fields.extend((!name.is_empty()).then(|| ("name".into(), json!(name))));
                fields.extend(protocol.map(|protocol| ("appProtocol".into(), json!(protocol))));
            }
            manifest
        });
        let (labels, owners) = (json!({ MANAGED_BY.0: MANAGED_BY.1 }), Vec::from_iter(owner));
        let metadata =
            json!({ "name": self.name, "namespace": self.namespace, "labels": labels, "ownerReferences": owners });
        let spec = json!({ "type": "ClusterSetIP", "ips": [self.ip], "ports": Vec::from_iter(ports) });
        self.to_object(json!({ "metadata": metadata, "spec": spec }))
    }

    fn to_status(&self) -> Value {
        let clusters = self.clusters.iter().map(|cluster| json!({ "cluster": cluster }));
        self.to_object(json!({ "status": { "clusters": Vec::from_iter(clusters) } }))
    }
}

/// The ServiceImports that are to exist.
pub type ServiceImports = PersistentMap<NamespacedName, ServiceImport>;

/// Writes the ServiceImports until the drain, while this replica is the leader. While `imports` is `None`, existing
/// objects stay as they are.
pub async fn run(
    client: Client,
    mut imports: watch::Receiver<Option<ServiceImports>>,
    mut leader_status: watch::Receiver<LeaderStatus>,
    drain: Drain,
) {
    let mut schedule = Schedule::new(RESYNC_INTERVAL, (Duration::from_secs(1), RESYNC_INTERVAL));
    let mut writer = Writer { client, is_installed: false, written: BTreeMap::new() };
    // What the last run without an error wrote, and when the next full check is due.
    let mut synced: Option<(ServiceImports, Instant)> = None;
    loop {
        let (desired, is_leader) = (imports.borrow_and_update().clone(), leader_status.borrow_and_update().is_leader());
        let (last, mut result) = (synced.take().filter(|(_, due)| Instant::now() < *due), Ok(()));
        if let Some(desired) = desired.filter(|_| is_leader) {
            result = match &last {
                Some((last, _)) => writer.write(desired.changes_since(last, ServiceImport::eq).collect()).await,
                None => writer.check_all(&desired).await,
            };
            let due = last.map_or_else(|| Instant::now() + RESYNC_INTERVAL, |(_, due)| due);
            synced = (result.is_ok() && writer.is_installed).then_some((desired, due));
        }
        let delay = schedule
            .delay_after(result, |reason| tracing::warn!(reason, "some ServiceImports could not be written; retrying"));
        let delay = synced.as_ref().map_or(delay, |(_, due)| due.duration_since(Instant::now()));
        if !wait_for_change(delay, &mut imports, &mut leader_status, &drain).await {
            return;
        }
    }
}

struct Writer {
    client: Client,
    /// True if the last full check found the CRD.
    is_installed: bool,
    written: BTreeMap<NamespacedName, ServiceImport>,
}

impl Writer {
    /// Lists the existing objects, and writes and deletes what differs. If the CRD is not installed, there is nothing to do.
    async fn check_all(&mut self, desired: &ServiceImports) -> Result<(), String> {
        let managed = ListParams::default().labels(&format!("{}={}", MANAGED_BY.0, MANAGED_BY.1));
        let api = Api::<DynamicObject>::all_with(self.client.clone(), &api_resource());
        self.is_installed = false;
        let existing = match api.list_metadata(&managed).await {
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            listed => listed.map_err(|error| root_cause(&error))?.items,
        };
        self.is_installed = true;
        let existing: BTreeSet<_> = existing.iter().map(|one| NamespacedName::from_metadata(&one.metadata)).collect();
        self.written.retain(|key, _| existing.contains(key));
        let gone = existing.iter().filter(|key| !desired.contains_key(key)).map(|key| (key, None));
        let changed = desired.iter().filter(|(key, import)| self.written.get(key) != Some(import));
        let changes = gone.chain(changed.map(|(key, import)| (key, Some(import)))).collect();
        self.write(changes).await
    }

    /// Writes objects, and deletes those without a content. An error for one object, as in a namespace that is terminating
    /// or has a quota, does not stop the others.
    async fn write(&mut self, changes: Vec<(&NamespacedName, Option<&ServiceImport>)>) -> Result<(), String> {
        let owner = match changes.iter().any(|(_, import)| import.is_some()) {
            true => owner_reference::find(&self.client).await.map_err(|error| root_cause(&error))?,
            false => None,
        };
        let mut first_error = None;
        for (key, import) in changes {
            let api = Api::namespaced_with(self.client.clone(), &key.namespace, &api_resource());
            self.written.remove(key);
            let result = match import {
                Some(import) => apply(&api, import, owner.as_ref()).await,
                None => api.delete(&key.name, &DeleteParams::default()).await.map(drop),
            };
            if check_result(result, key, &mut first_error)? {
                self.written.extend(import.map(|import| (key.clone(), import.clone())));
            }
        }
        first_error.map_or(Ok(()), Err)
    }
}

fn api_resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("multicluster.x-k8s.io", "v1alpha1", "ServiceImport"))
}

async fn apply(api: &Api<DynamicObject>, import: &ServiceImport, owner: Option<&Value>) -> Result<(), kube::Error> {
    let params = PatchParams::apply(FIELD_MANAGER).force();
    api.patch(&import.name, &params, &Patch::Apply(import.to_manifest(owner))).await?;
    api.patch_status(&import.name, &params, &Patch::Apply(import.to_status())).await.map(drop)
}

/// Returns true if the request succeeded. A missing object or namespace is no error. The first refusal is remembered
/// and the caller goes on; if the API server cannot be reached, the error is returned.
fn check_result(
    result: Result<(), kube::Error>,
    key: &NamespacedName,
    first_error: &mut Option<String>,
) -> Result<bool, String> {
    match result {
        Ok(()) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(false),
        Err(error @ kube::Error::Api(_)) => {
            first_error
                .get_or_insert_with(|| format!("ServiceImport {}/{}: {}", key.namespace, key.name, root_cause(&error)));
            Ok(false)
        }
        Err(error) => Err(root_cause(&error)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use http::{Method, Request, Response, StatusCode};
    use kube::client::Body;

    use super::*;

    fn import(namespace: &str) -> ServiceImport {
        let (ports, clusters) = (vec![(String::new(), 80, None)], ["west".to_owned()].into());
        ServiceImport { namespace: namespace.into(), name: "cart".into(), ports, ip: "242.7.0.16".into(), clusters }
    }

    /// A mock API server that refuses all writes to one namespace, and the list of writes that it received.
    fn api_server_refusing(namespace: &'static str) -> (Client, Arc<Mutex<Vec<String>>>) {
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let received = Arc::clone(&requests);
        let respond = move |request: Request<Body>| {
            let path = request.uri().path().to_owned();
            let is_refused = path.contains(&format!("/namespaces/{namespace}/"));
            let body = match *request.method() {
                Method::GET if path.ends_with("/serviceimports") => json!({
                    "apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadataList", "metadata": {},
                    "items": [{ "metadata": { "name": "gone", "namespace": namespace } }, { "metadata": { "name": "gone", "namespace": "z" } }],
                }),
                Method::GET => json!({ "metadata": { "name": "isthmus-control", "uid": "5c" } }),
                _ => {
                    received.lock().unwrap().push(format!("{} {path}", request.method()));
                    let code = if is_refused { 403 } else { 200 };
                    json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "code": code, "reason": "Forbidden",
                        "message": "exceeded quota" })
                }
            };
            let status = if is_refused { StatusCode::FORBIDDEN } else { StatusCode::OK };
            let response = Response::builder().status(status).body(Body::from(body.to_string().into_bytes()));
            std::future::ready(response)
        };
        (Client::new(tower::service_fn(respond), "default"), requests)
    }

    #[tokio::test]
    async fn an_error_in_one_namespace_is_reported_and_does_not_affect_others() {
        let (client, requests) = api_server_refusing("full");
        let desired =
            ["a", "full", "shop"].map(|namespace| (NamespacedName::new(namespace, "cart"), import(namespace)));
        let mut writer = Writer { client, is_installed: false, written: BTreeMap::new() };
        let reason = writer.check_all(&desired.into()).await.unwrap_err();
        assert!(reason.starts_with("ServiceImport full/gone: ") && reason.contains("exceeded quota"), "{reason}");
        let keys: Vec<_> = writer.written.keys().map(|key| key.namespace.as_str()).collect();
        assert_eq!(keys, ["a", "shop"]);
        let requests = requests.lock().unwrap();
        let path =
            |namespace: &str| format!("/apis/multicluster.x-k8s.io/v1alpha1/namespaces/{namespace}/serviceimports");
        assert!(requests.contains(&format!("DELETE {}/gone", path("z"))), "{requests:?}");
        assert!(requests.contains(&format!("PATCH {}/cart/status", path("shop"))), "{requests:?}");
        assert!(!requests.contains(&format!("PATCH {}/cart/status", path("full"))), "{requests:?}");
    }

    #[test]
    fn a_service_import_has_the_format_of_mcs() {
        let import = ServiceImport {
            namespace: "shop".into(),
            name: "cart".into(),
            ports: vec![("http".into(), 80, Some("http")), (String::new(), 81, None)],
            ip: "242.7.0.16".into(),
            clusters: ["east".to_owned(), "west".to_owned()].into(),
        };
        let owner = json!({ "kind": "ClusterRole", "name": "isthmus-control", "uid": "5c" });
        let manifest = import.to_manifest(Some(&owner));
        assert_eq!(
            manifest["spec"]["ports"][0],
            json!({ "name": "http", "port": 80, "protocol": "TCP", "appProtocol": "http" })
        );
        assert_eq!(manifest["spec"]["ports"][1], json!({ "port": 81, "protocol": "TCP" }));
        assert_eq!(
            (&manifest["spec"]["type"], &manifest["spec"]["ips"]),
            (&json!("ClusterSetIP"), &json!(["242.7.0.16"]))
        );
        assert_eq!(manifest["metadata"]["labels"][MANAGED_BY.0], MANAGED_BY.1);
        assert_eq!(manifest["metadata"]["ownerReferences"], json!([owner]), "it is deleted with the mesh");
        assert_eq!(import.to_manifest(None)["metadata"]["ownerReferences"], json!([]));
        assert_eq!(import.to_status()["status"]["clusters"], json!([{ "cluster": "east" }, { "cluster": "west" }]));
        assert!(import.to_status().get("spec").is_none(), "the two patches own different fields");
    }
}
