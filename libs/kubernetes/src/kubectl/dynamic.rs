//! For commands: apply, read, list and delete objects of any kind as JSON documents. Each error says what to do about
//! it.

use std::time::SystemTime;

use futures_util::future::BoxFuture;
use http::{Request, header};
use isthmus_runtime::errors;
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client,
    api::{ApiResource, DeleteParams, DynamicObject, ListParams, LogParams, Patch, PatchParams, PostParams},
    core::Status,
    discovery::{Discovery, Scope, verbs},
};
use serde::Deserialize;
use serde_json::Value;

use crate::kubectl::reference::{ObjectKind, Reference};

/// What an apply has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyResult {
    /// The object is new.
    Created,
    /// The object was changed.
    Configured,
    /// The object was up to date.
    Unchanged,
}

/// The API server did not execute a request.
#[derive(Debug, thiserror::Error)]
#[error("{subject} cannot be {operation}: {message}; {remedy}")]
pub struct ObjectError {
    /// The object or the kind.
    pub subject: String,
    /// The operation as a participle: `applied`, `listed`.
    pub operation: &'static str,
    /// The message of the API server, or why there was none.
    pub message: String,
    /// What the user can do about it.
    pub remedy: String,
    /// HTTP status of the response; `None` if there was none.
    pub code: Option<u16>,
}

/// Version and clock of the API server.
#[derive(Clone, Debug)]
pub struct ServerInfo {
    /// Its version, such as `v1.35.4`.
    pub version: String,
    /// Its clock, from the `Date` header of a response.
    pub date: Option<String>,
    /// The local time before the request and after the response.
    pub local_clock: (SystemTime, SystemTime),
}

/// A list of objects. Kubernetes 1.30 omits `items` from some empty lists, which the list type of `kube` refuses.
#[derive(Deserialize)]
struct List {
    items: Option<Vec<DynamicObject>>,
}

/// Client for objects of any kind.
#[derive(Clone)]
pub struct DynamicClient {
    client: Client,
    field_manager: &'static str,
}

impl DynamicClient {
    /// Creates a client; `field_manager` owns the fields that it applies.
    #[must_use]
    pub fn new(client: Client, field_manager: &'static str) -> Self {
        Self { client, field_manager }
    }

    fn api(&self, kind: &ObjectKind, namespace: Option<&str>) -> (Api<DynamicObject>, ApiResource) {
        let resource = kind.api_resource();
        let api = match namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &resource),
            None => Api::all_with(self.client.clone(), &resource),
        };
        (api, resource)
    }

    /// Applies a document with server-side apply; with `dry_run` nothing is stored.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub fn apply<'a>(
        &'a self,
        object: &'a Reference,
        document: &'a Value,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<ApplyResult, ObjectError>> {
        Box::pin(async move {
            let before = self.find(object).await?;
            let mut how = PatchParams::apply(self.field_manager).force();
            how.dry_run = dry_run;
            let (api, _) = self.api(&object.kind, object.namespace.as_deref());
            let after = api.patch(&object.name, &how, &Patch::Apply(document)).await;
            let after = after.map_err(|error| request_error(object.to_string(), "applied", error))?;
            Ok(before.map_or(ApplyResult::Created, |before| compare(&before, &to_json(&after))))
        })
    }

    /// Changes fields of an object with a JSON merge patch.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub fn patch<'a>(&'a self, object: &'a Reference, patch: &'a Value) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let (api, _) = self.api(&object.kind, object.namespace.as_deref());
            let how = PatchParams { field_manager: Some(self.field_manager.into()), ..PatchParams::default() };
            let patched = api.patch(&object.name, &how, &Patch::Merge(patch)).await;
            patched.map(drop).map_err(|error| request_error(object.to_string(), "changed", error))
        })
    }

    /// Creates an object and returns it; with `dry_run` nothing is stored.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub fn create<'a>(
        &'a self,
        object: &'a Reference,
        document: &'a Value,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Value, ObjectError>> {
        Box::pin(async move {
            let wrong = |error| request_error(object.to_string(), "created", error);
            let (api, _) = self.api(&object.kind, object.namespace.as_deref());
            let document =
                serde_json::from_value(document.clone()).map_err(|error| wrong(kube::Error::SerdeError(error)))?;
            let how = PostParams { dry_run, ..PostParams::default() };
            api.create(&how, &document).await.map(|made| to_json(&made)).map_err(wrong)
        })
    }

    /// Reads an object; `None` if it or its kind does not exist.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub fn find<'a>(&'a self, object: &'a Reference) -> BoxFuture<'a, Result<Option<Value>, ObjectError>> {
        Box::pin(async move {
            let (api, _) = self.api(&object.kind, object.namespace.as_deref());
            let found = api.get_opt(&object.name).await;
            found
                .map(|found| found.as_ref().map(to_json))
                .map_err(|error| request_error(object.to_string(), "read", error))
        })
    }

    /// Lists the objects of a kind, in all namespaces if none is given; empty if the kind does not exist.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub fn list<'a>(
        &'a self,
        kind: &'a ObjectKind,
        namespace: Option<&'a str>,
        selector: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ObjectError>> {
        Box::pin(async move {
            let (api, resource) = self.api(kind, namespace);
            let listing = async {
                let request =
                    kube::core::Request::new(api.resource_url()).list(&ListParams::default().labels(selector));
                self.client.request::<List>(request.map_err(kube::Error::BuildRequest)?).await
            };
            match listing.await {
                Ok(list) => {
                    Ok(list.items.iter().flatten().map(to_json).map(|object| with_type(object, kind)).collect())
                }
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(vec![]),
                Err(error) => Err(request_error(resource.plural, "listed", error)),
            }
        })
    }

    /// Lists kind and metadata of everything that can be deleted in a namespace.
    ///
    /// # Errors
    /// [`ObjectError`], also if the API server cannot list all its kinds.
    pub fn list_namespace<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<Vec<Value>, ObjectError>> {
        Box::pin(async move {
            let wrong = |error| request_error(format!("the content of {namespace}"), "listed", error);
            let discovery = Discovery::new(self.client.clone()).run_aggregated().await.map_err(wrong)?;
            let mut objects = vec![];
            for (resource, capabilities) in discovery.groups().flat_map(|group| group.recommended_resources()) {
                let can = |verb| capabilities.supports_operation(verb);
                if capabilities.scope != Scope::Namespaced || !can(verbs::LIST) || !can(verbs::DELETE) {
                    continue;
                }
                let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), namespace, &resource);
                let kind = ObjectKind { api_version: resource.api_version.clone(), kind: resource.kind.clone() };
                match api.list_metadata(&ListParams::default()).await {
                    Ok(list) => {
                        let items = list.items.iter().map(|item| serde_json::to_value(item).unwrap_or_default());
                        objects.extend(items.map(|object| with_type(object, &kind)));
                    }
                    Err(kube::Error::Api(status)) if status.code == 404 => {}
                    Err(error) => return Err(wrong(error)),
                }
            }
            Ok(objects)
        })
    }

    /// Deletes an object; returns false if it did not exist.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn delete(&self, object: &Reference, dry_run: bool) -> Result<bool, ObjectError> {
        self.delete_with(object, &DeleteParams { dry_run, ..DeleteParams::background() }).await
    }

    /// Deletes an object, but not the objects that it owns; returns false if it did not exist.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn delete_without_dependents(&self, object: &Reference) -> Result<bool, ObjectError> {
        self.delete_with(object, &DeleteParams::orphan()).await
    }

    /// Deletes a pod within a grace period, which may shorten that of an earlier deletion; returns false if it did not exist.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn delete_within(&self, pod: &Reference, seconds: u32) -> Result<bool, ObjectError> {
        self.delete_with(pod, &DeleteParams::background().grace_period(seconds)).await
    }

    fn delete_with<'a>(
        &'a self,
        object: &'a Reference,
        how: &'a DeleteParams,
    ) -> BoxFuture<'a, Result<bool, ObjectError>> {
        Box::pin(async move {
            let (api, _) = self.api(&object.kind, object.namespace.as_deref());
            match api.delete(&object.name, how).await {
                Ok(_) => Ok(true),
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(false),
                Err(error) => Err(request_error(object.to_string(), "deleted", error)),
            }
        })
    }

    /// Reads the last lines of a container's log, or of the log from before its last restart.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub fn log<'a>(
        &'a self,
        pod: &'a Reference,
        container: &'a str,
        lines: u32,
        previous: bool,
    ) -> BoxFuture<'a, Result<String, ObjectError>> {
        Box::pin(async move {
            let pods = Api::<Pod>::namespaced(self.client.clone(), pod.namespace.as_deref().unwrap_or_default());
            let container = Some(container.to_owned());
            let tail_lines = Some(lines.into());
            let log =
                pods.logs(&pod.name, &LogParams { container, tail_lines, previous, ..LogParams::default() }).await;
            log.map_err(|error| request_error(format!("the log of {pod}"), "read", error))
        })
    }

    /// Reads the version and the clock of the API server.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub fn server_info(&self) -> BoxFuture<'_, Result<ServerInfo, ObjectError>> {
        Box::pin(async move {
            let wrong = |error| request_error("the API server's version".into(), "read", error);
            let request = Request::get("/version").body(kube::client::Body::empty());
            let request = request.map_err(|error| wrong(kube::Error::HttpError(error)))?;
            let before = SystemTime::now();
            let answer = self.client.send(request).await.map_err(wrong)?;
            let local_clock = (before, SystemTime::now());
            let date = answer.headers().get(header::DATE).and_then(|date| date.to_str().ok()).map(ToOwned::to_owned);
            let version = self.client.apiserver_version().await.map_err(wrong)?.git_version;
            Ok(ServerInfo { version, date, local_clock })
        })
    }
}

/// Adds the kind, which items of a list do not have.
fn with_type(mut object: Value, kind: &ObjectKind) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.insert("apiVersion".into(), kind.api_version.clone().into());
        fields.insert("kind".into(), kind.kind.clone().into());
    }
    object
}

fn to_json(object: &DynamicObject) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

/// Compares two versions of an object, without the fields that change on every write.
fn compare(before: &Value, after: &Value) -> ApplyResult {
    let bare = |object: &Value| {
        let mut object = object.clone();
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.retain(|key, _| !["managedFields", "resourceVersion", "generation"].contains(&key.as_str()));
        }
        object
    };
    if bare(before) == bare(after) { ApplyResult::Unchanged } else { ApplyResult::Configured }
}

fn request_error(subject: String, operation: &'static str, error: kube::Error) -> ObjectError {
    if let kube::Error::Api(status) = &error {
        let (message, remedy) = (status.message.clone(), remedy(status));
        return ObjectError { subject, operation, message, remedy, code: Some(status.code) };
    }
    let message = errors::chain(&error);
    let remedy = "check that the API server responds (`kubectl version`)".into();
    ObjectError { subject, operation, message, remedy, code: None }
}

fn remedy(status: &Status) -> String {
    match status.code {
        403 if status.message.contains("being terminated") => "wait until it is deleted, then try again".into(),
        401 => "log in to the cluster again; your credentials are not accepted".into(),
        403 => {
            "ask the administrator of the cluster for this permission (`isthmus check` lists what is missing)".into()
        }
        404 => "its namespace or its kind does not exist".into(),
        409 => "it is being changed or deleted by someone else; try again".into(),
        429 | 500.. => "the API server is overloaded or has failed; try again".into(),
        _ => "correct what the message describes".into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn metadata_that_changes_on_every_write_is_not_a_change() {
        let object = |version: &str, replicas: u32| json!({ "metadata": { "name": "a", "resourceVersion": version, "managedFields": [version] }, "spec": { "replicas": replicas } });
        assert_eq!(compare(&object("1", 2), &object("2", 2)), ApplyResult::Unchanged);
        assert_eq!(compare(&object("1", 2), &object("2", 3)), ApplyResult::Configured);
    }

    #[test]
    fn an_error_names_the_object_and_the_remedy() {
        let status = Status { code: 403, message: "no".into(), ..Status::default() };
        let error = request_error("Deployment a/b".into(), "applied", kube::Error::Api(Box::new(status)));
        assert_eq!((error.code, error.message.as_str()), (Some(403), "no"));
        let error = error.to_string();
        let ending = "forbidden: unable to create new content in namespace b because it is being terminated";
        assert!(remedy(&Status { code: 403, message: ending.into(), ..Status::default() }).contains("wait until"));
        assert!(error.starts_with("Deployment a/b cannot be applied") && error.contains("isthmus check"), "{error}");
    }
}
