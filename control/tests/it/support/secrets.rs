//! A fake API server that stores versioned Secrets and nothing else.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex},
};

use axum::{
    Json, Router,
    extract::{Path as At, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_ca::plugin::{CERTIFICATE, CHAIN, KEY, ROOT};
use isthmus_kubernetes::ApiServerConfig;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

/// The entries of a Secret.
pub type Entries = BTreeMap<String, Vec<u8>>;

/// A change that is made once, before the next write of the Secret with this name.
type Before = Option<(String, Box<dyn FnOnce(&mut BTreeMap<String, Value>) + Send>)>;

#[derive(Default)]
struct Store {
    secrets: BTreeMap<String, Value>,
    version: u64,
    before: Before,
    is_unavailable: bool,
}

/// The fake API server.
#[derive(Clone, Default)]
pub struct Secrets(Arc<Mutex<Store>>);

impl Store {
    fn put(&mut self, name: &str, mut secret: Value) -> Value {
        self.version += 1;
        secret["metadata"]["resourceVersion"] = self.version.to_string().into();
        secret["metadata"]["name"] = name.into();
        self.secrets.insert(name.to_owned(), secret.clone());
        secret
    }

    /// Makes the change that a test wants before a write.
    fn run_before_write(&mut self, name: &str) {
        if let Some((_, change)) = self.before.take_if(|(changed_name, _)| changed_name == name) {
            change(&mut self.secrets);
        }
    }
}

async fn read(State(Secrets(store)): State<Secrets>, At(name): At<String>) -> Response {
    let store = store.lock().unwrap();
    match store.secrets.get(&name) {
        _ if store.is_unavailable => status(StatusCode::INTERNAL_SERVER_ERROR, "Away"),
        Some(secret) => Json(secret.clone()).into_response(),
        None => status(StatusCode::NOT_FOUND, "NotFound"),
    }
}

async fn create(State(Secrets(store)): State<Secrets>, Json(secret): Json<Value>) -> Response {
    let name = secret["metadata"]["name"].as_str().unwrap().to_owned();
    let mut store = store.lock().unwrap();
    store.run_before_write(&name);
    if store.secrets.contains_key(&name) {
        return status(StatusCode::CONFLICT, "AlreadyExists");
    }
    (StatusCode::CREATED, Json(store.put(&name, secret))).into_response()
}

/// Applies a merge patch to the data of a Secret, if it names the current version.
async fn patch(State(Secrets(store)): State<Secrets>, At(name): At<String>, body: String) -> Response {
    let patch: Value = serde_json::from_str(&body).unwrap();
    let mut store = store.lock().unwrap();
    store.run_before_write(&name);
    let Some(mut secret) = store.secrets.get(&name).cloned() else { return status(StatusCode::NOT_FOUND, "NotFound") };
    if patch["metadata"]["resourceVersion"] != secret["metadata"]["resourceVersion"] {
        return status(StatusCode::CONFLICT, "Conflict");
    }
    secret["data"].as_object_mut().unwrap().extend(patch["data"].as_object().unwrap().clone());
    Json(store.put(&name, secret)).into_response()
}

fn status(code: StatusCode, reason: &str) -> Response {
    let body = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": reason, "message": reason,
        "code": code.as_u16(),
    });
    (code, Json(body)).into_response()
}

impl Secrets {
    /// Starts the server and writes its address into `kubeconfig`.
    pub async fn serve(kubeconfig: &Path) -> (Self, ApiServerConfig) {
        let secrets = Self::default();
        let routes = Router::new()
            .route("/api/v1/namespaces/isthmus-system/secrets", post(create))
            .route("/api/v1/namespaces/isthmus-system/secrets/{name}", get(read).patch(patch))
            .with_state(secrets.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\nusers: []\nclusters: [{{name: c, cluster: {{server: '{server}'}}}}]\n\
             contexts: [{{name: c, context: {{cluster: c, user: ''}}}}]\n"
        );
        std::fs::write(kubeconfig, text).unwrap();
        (secrets, ApiServerConfig { kubeconfig: Some(kubeconfig.to_owned()), ..ApiServerConfig::default() })
    }

    pub fn put(&self, name: &str, entries: &[(&str, &[u8])]) {
        let data: BTreeMap<_, _> = entries.iter().map(|(name, bytes)| (*name, STANDARD.encode(bytes))).collect();
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": data });
        self.0.lock().unwrap().put(name, secret);
    }

    pub fn put_all(&self, name: &str, entries: &Entries) {
        let entries: Vec<_> = entries.iter().map(|(name, bytes)| (name.as_str(), bytes.as_slice())).collect();
        self.put(name, &entries);
    }

    pub fn entries(&self, name: &str) -> Entries {
        let store = self.0.lock().unwrap();
        let data = store.secrets[name]["data"].as_object().unwrap().clone();
        data.into_iter().map(|(name, text)| (name, STANDARD.decode(text.as_str().unwrap()).unwrap())).collect()
    }

    /// Replaces one entry of a Secret, or removes it.
    pub fn set_entry(&self, name: &str, (entry, content): (&str, Option<&[u8]>)) {
        let mut entries = self.entries(name);
        match content {
            Some(bytes) => drop(entries.insert(entry.to_owned(), bytes.to_vec())),
            None => drop(entries.remove(entry)),
        }
        self.put_all(name, &entries);
    }

    pub fn delete(&self, name: &str) {
        self.0.lock().unwrap().secrets.remove(name);
    }

    pub fn names(&self) -> Vec<String> {
        self.0.lock().unwrap().secrets.keys().cloned().collect()
    }

    /// Returns the number of writes so far.
    pub fn writes(&self) -> u64 {
        self.0.lock().unwrap().version
    }

    /// Makes all reads fail, or succeed again.
    pub fn set_unavailable(&self, is_unavailable: bool) {
        self.0.lock().unwrap().is_unavailable = is_unavailable;
    }

    /// Simulates a faster replica: before the next write of the Secret, its content is replaced.
    pub fn replace_before_next_write(&self, name: &str, entries: Entries) {
        let (server, secret_name) = (self.clone(), name.to_owned());
        let data: BTreeMap<_, _> = entries.iter().map(|(name, bytes)| (name.clone(), STANDARD.encode(bytes))).collect();
        let change = Box::new(move |secrets: &mut BTreeMap<String, Value>| {
            let metadata = json!({ "name": secret_name, "resourceVersion": "other" });
            secrets.insert(
                secret_name,
                json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data }),
            );
        });
        server.0.lock().unwrap().before = Some((name.to_owned(), change));
    }

    /// Puts a new plugin CA into Secret `cacerts`.
    pub fn put_new_plugin_ca(&self) {
        self.put_all("cacerts", &self_signed_ca());
    }
}

/// Returns the four files of a new self-signed CA.
pub fn self_signed_ca() -> Entries {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = params.self_signed(&key).unwrap().pem();
    let files = [(CERTIFICATE, pem.clone()), (KEY, key.serialize_pem()), (ROOT, pem.clone()), (CHAIN, pem)];
    files.map(|(name, text)| (name.to_owned(), text.into_bytes())).into()
}
