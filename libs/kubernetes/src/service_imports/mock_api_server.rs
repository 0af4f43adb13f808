//! An API server in memory for the tests. It lists, watches, applies and deletes objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use futures_util::stream;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Bytes, Frame};
use kube::{Client, client::Body};
use serde_json::{Value, json};
use tokio::sync::watch;

type ResponseBody = UnsyncBoxBody<Bytes, Infallible>;

/// What the server has, and what it was asked.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The objects by `PLURAL/NAMESPACE/NAME`.
    pub(super) objects: BTreeMap<String, Value>,
    /// Each request that writes, such as `PATCH serviceimports/shop/cart/status`.
    pub(super) writes: Vec<String>,
    /// The number of lists that the server has answered.
    pub(super) lists: usize,
    /// Writes are refused for the objects whose keys begin with one of these texts.
    pub(super) full: BTreeSet<String>,
    /// The version in which ServiceImports are served, and its schema.
    pub(super) version: &'static str,
    pub(super) schema: Value,
}

impl State {
    /// Returns the objects whose keys begin with a text.
    pub(super) fn all(&self, prefix: &str) -> Vec<&Value> {
        self.objects.iter().filter(|(key, _)| key.starts_with(prefix)).map(|(_, object)| object).collect()
    }

    /// Returns an object, or null.
    pub(super) fn object(&self, key: &str) -> &Value {
        self.objects.get(key).unwrap_or(&Value::Null)
    }

    fn respond(&mut self, method: &Method, path: &str, body: &[u8]) -> (u16, Value) {
        if path.contains("/serviceimports") && !path.contains(&format!("/{}/", self.version)) {
            return failure(404, "the version is not served");
        }
        if method == Method::GET {
            let found = self.read(path.rsplit('/').next().unwrap());
            self.lists += usize::from(found["kind"] == "List");
            return (200, found);
        }
        let parts: Vec<_> = path.split_once("/namespaces/").unwrap().1.split('/').collect();
        let key = format!("{}/{}/{}", parts[1], parts[0], parts[2]);
        let is_status = parts.len() > 3;
        self.writes.push(format!("{method} {key}{}", if is_status { "/status" } else { "" }));
        if self.full.iter().any(|prefix| key.starts_with(prefix)) {
            return failure(403, "exceeded quota");
        }
        if method == Method::DELETE {
            return self.objects.remove(&key).map_or_else(|| failure(404, "not found"), |object| (200, object));
        }
        let applied: Value = serde_json::from_slice(body).unwrap();
        let mut object = match self.objects.get(&key) {
            None if is_status => return failure(404, "not found"),
            Some(existing) if is_status => existing.clone(),
            _ => applied.clone(),
        };
        let before = self.object(&key);
        let version = json!(self.writes.len().to_string());
        object["status"] = if is_status { applied["status"].clone() } else { before["status"].clone() };
        object["metadata"]["uid"] = if before.is_null() { version.clone() } else { before["metadata"]["uid"].clone() };
        object["metadata"]["namespace"] = json!(parts[0]);
        object["metadata"]["resourceVersion"] = version;
        self.objects.insert(key, object.clone());
        (200, object)
    }

    fn read(&self, last_segment: &str) -> Value {
        let items = match last_segment {
            "isthmus-control" => return json!({ "metadata": { "name": "isthmus-control", "uid": "5c" } }),
            "namespaces" => json!(["full", "shop"].map(|name| json!({ "metadata": { "name": name, "uid": name } }))),
            "customresourcedefinitions" => {
                let schema = json!({ "openAPIV3Schema": self.schema });
                let version = json!({ "name": self.version, "served": true, "storage": true, "schema": schema });
                let status = json!({ "conditions": [{ "type": "Established", "status": "True" }] });
                json!([{ "metadata": { "name": "crd" }, "spec": { "versions": [version] }, "status": status }])
            }
            plural => json!(self.all(&format!("{plural}/"))),
        };
        json!({ "apiVersion": "v1", "kind": "List", "metadata": { "resourceVersion": "1" }, "items": items })
    }
}

/// Returns the lines of a watch for the objects whose keys begin with `prefix`.
fn events_between(before: &BTreeMap<String, Value>, after: &BTreeMap<String, Value>, prefix: &str) -> String {
    let deleted = before.iter().filter(|(key, _)| !after.contains_key(*key)).map(|entry| ("DELETED", entry));
    let changed =
        after.iter().filter(|(key, object)| before.get(*key) != Some(object)).map(|entry| ("MODIFIED", entry));
    let of_kind = deleted.chain(changed).filter(|(_, (key, _))| key.starts_with(prefix));
    of_kind.map(|(kind, (_, object))| json!({ "type": kind, "object": object }).to_string() + "\n").collect()
}

fn failure(code: u16, message: &str) -> (u16, Value) {
    (code, json!({ "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code, "message": message }))
}

/// The server. Its clones share the state.
#[derive(Clone)]
pub(super) struct MockApiServer(pub(super) watch::Sender<State>);

impl MockApiServer {
    /// Has the namespaces `full` and `shop`, and a CRD that allows any field.
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(State { version: "v1beta1", schema: json!({}), ..State::default() }))
    }

    pub(super) fn client(&self) -> Client {
        let server = self.clone();
        Client::new(tower::service_fn(move |request| server.clone().serve(request)), "default")
    }

    async fn serve(self, request: Request<Body>) -> Result<Response<ResponseBody>, http::Error> {
        let (head, body) = request.into_parts();
        if head.uri.query().is_some_and(|query| query.contains("watch=true")) {
            return Ok(Response::new(self.watch(head.uri.path().rsplit('/').next().unwrap())));
        }
        let body = body.collect_bytes().await.unwrap();
        let mut response = failure(500, "no response");
        self.0.send_modify(|state| response = state.respond(&head.method, head.uri.path(), &body));
        Response::builder().status(response.0).body(Full::from(response.1.to_string()).boxed_unsync())
    }

    /// Returns an event for each later change of the objects of a kind. The tests change nothing between a list and its watch.
    fn watch(&self, plural: &str) -> ResponseBody {
        let prefix = format!("{plural}/");
        let mut states = self.0.subscribe();
        let known = states.borrow_and_update().objects.clone();
        let frames = stream::unfold((states, known), move |(mut states, known)| {
            let prefix = prefix.clone();
            async move {
                states.changed().await.ok()?;
                let latest = states.borrow_and_update().objects.clone();
                let frame = Frame::data(Bytes::from(events_between(&known, &latest, &prefix)));
                Some((Ok::<_, Infallible>(frame), (states, latest)))
            }
        });
        StreamBody::new(frames).boxed_unsync()
    }

    /// Waits until the state is as a test expects it.
    pub(super) async fn until(&self, is_expected: impl Fn(&State) -> bool) {
        let mut states = self.0.subscribe();
        let is_reached = tokio::time::timeout(Duration::from_secs(120), states.wait_for(is_expected)).await.is_ok();
        assert!(is_reached, "{:#?}", *self.0.borrow());
    }

    /// Returns the writes since the last call, once the writers have done all that two resyncs make them do. The clock of
    /// the test must be paused.
    pub(super) async fn settle(&self, seen: &mut usize) -> Vec<String> {
        tokio::time::sleep(Duration::from_secs(70)).await;
        let writes = self.0.borrow().writes[*seen..].to_vec();
        *seen += writes.len();
        writes
    }
}
