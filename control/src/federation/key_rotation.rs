//! Rotates the federation key, and keeps this replica signing with the key that the membership names.
//!
//! The new key is stored beside the old key before anything else happens. While it is there, each replica asks the local
//! member for the next step. Once the log names the new key, that key replaces the old key in the store.

use std::{sync::Arc, time::Duration};

use isthmus_kubernetes::shared_secret::Entries;
use isthmus_mesh::name::ClusterName;
use isthmus_runtime::{
    drain::Drain,
    errors,
    federation_key::{KeyRing, KnownMembers, NextKey},
    grpc,
    membership::Blob,
};
use isthmus_wire::{
    federation::{RotateKeyRequest, RotateKeyResponse, rotate_key_response::Phase},
    signing::{FederationKey, key_fingerprint},
};
use serde::Serialize;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tonic::Code;

use super::{
    exchange::Exchange,
    key_store::{KEY_ENTRY, KeyStore, StoreError, StoredKeys, entry},
};

const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The time for the store and the member together. The member may wait for a leader.
const STEP_TIMEOUT: Duration = Duration::from_secs(25);

/// How far a rotation has come.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Progress {
    /// The local cluster.
    pub cluster: ClusterName,
    /// The fingerprint of the new key.
    pub key: String,
    /// `preparing`, `announced`, `signing`, `retired` or `done`.
    pub phase: String,
    /// What holds up the next step.
    pub waiting_for: Vec<String>,
    /// The clusters for which it does not wait.
    pub ignored: Vec<String>,
}

/// A handle to the rotation. Clones share it.
#[derive(Clone)]
pub struct KeyRotation {
    cluster: ClusterName,
    store: KeyStore,
    exchange: Exchange,
    /// The keys that were last read. They stay in use while the API server is down.
    ring: watch::Sender<Option<KeyRing>>,
    /// The last response of the member, and the public key that it concerns.
    last_step: watch::Sender<(Vec<u8>, RotateKeyResponse)>,
    wake: Arc<Notify>,
}

impl KeyRotation {
    /// Creates the handle. Nothing happens without [`Self::run`].
    #[must_use]
    pub fn new(cluster: ClusterName, store: KeyStore, exchange: Exchange) -> Self {
        Self {
            cluster,
            store,
            exchange,
            ring: watch::Sender::default(),
            last_step: watch::Sender::default(),
            wake: Arc::default(),
        }
    }

    /// Begins a rotation unless one is in progress, and adds to the clusters for which it does not wait.
    ///
    /// # Errors
    /// Returns the reason, and changes nothing, if a name is wrong, the member refuses, or the key cannot be stored.
    pub async fn start(&self, ignore: &[ClusterName]) -> Result<Progress, String> {
        let remote = self.exchange.remote_clusters();
        if let Some(unknown) = ignore.iter().find(|name| !remote.memberships.contains_key(*name)) {
            return Err(format!("{unknown} is not among the other clusters of the mesh; correct --ignore"));
        }
        let is_new = self.store.read().await.map_err(describe)?.next.is_none();
        if is_new {
            self.ask_member(RotateKeyRequest::default()).await?;
        }
        let stored = self.store.update(|stored| {
            let mut next = match stored.next {
                Some(next) => next,
                None if is_new => NextKey::generate()?,
                // The rotation that the caller wants to follow has just ended.
                None => return Ok(Entries::new()),
            };
            next.ignore.extend(ignore.iter().map(ToString::to_string));
            next.ignore.sort();
            next.ignore.dedup();
            entry(NextKey::FILE, NextKey::VERSION, &next)
        });
        let result = stored.await;
        // A write whose response was lost has begun a rotation too.
        self.wake.notify_one();
        result.map_err(describe)?;
        self.progress().await
    }

    /// Returns the rotation in progress, or else the current key as `done`.
    ///
    /// # Errors
    /// Returns the reason if the keys cannot be read.
    pub async fn progress(&self) -> Result<Progress, String> {
        let StoredKeys { ring, next, .. } = self.store.read().await.map_err(describe)?;
        let key = ring.next.unwrap_or(ring.current).public();
        let (last_key, mut step) = self.last_step.borrow().clone();
        if next.is_none() {
            step = RotateKeyResponse { phase: Phase::Done.into(), waiting_for: vec![] };
        } else if last_key != key {
            // Another replica may have begun it.
            self.wake.notify_one();
            step = RotateKeyResponse::default();
        }
        Ok(Progress {
            cluster: self.cluster.clone(),
            key: key_fingerprint(&key),
            phase: step.phase().as_str_name().to_lowercase(),
            waiting_for: step.waiting_for,
            ignored: next.map(|next| next.ignore).unwrap_or_default(),
        })
    }

    /// Runs until the drain.
    pub async fn run(self, drain: Drain) {
        drain.unless_draining(async { tokio::join!(self.choose_signer(), self.advance()) }).await;
    }

    /// Hands the streams their key whenever the membership or the store changes it.
    async fn choose_signer(&self) {
        let mut rings = self.ring.subscribe();
        let mut records = self.exchange.rotated_members.subscribe();
        let mut last_named = None;
        loop {
            let named = records.borrow_and_update().get(&self.cluster).map(|own| own.federation_key.clone());
            let signer = rings.borrow_and_update().as_ref().map(|ring| ring.signer(named.as_deref()).clone());
            self.exchange.signing_key.send_if_modified(|key| {
                let is_other = key.as_ref().map(FederationKey::public) != signer.as_ref().map(FederationKey::public);
                *key = signer;
                is_other || named != last_named
            });
            last_named = named;
            tokio::select! {
                _ = rings.changed() => {}
                _ = records.changed() => self.wake.notify_one(),
            }
        }
    }

    async fn advance(&self) {
        loop {
            let result = timeout(STEP_TIMEOUT, self.step()).await;
            match result.unwrap_or_else(|_| Err("the federation member or the API server does not respond".into())) {
                Ok(Phase::Done) => self.wake.notified().await,
                Ok(_) => sleep(STEP_INTERVAL).await,
                Err(reason) => {
                    tracing::debug!(reason, "the federation key is not checked or rotated");
                    self.last_step.send_modify(|(_, step)| step.waiting_for = vec![reason]);
                    sleep(STEP_INTERVAL).await;
                }
            }
        }
    }

    async fn step(&self) -> Result<Phase, String> {
        let StoredKeys { ring, next, .. } = self.store.read().await.map_err(describe)?;
        self.ring.send_replace(Some(ring.clone()));
        let Some((next, key)) = next.zip(ring.next.as_ref().map(FederationKey::public)) else { return Ok(Phase::Done) };
        if self.last_step.borrow().0 != key {
            self.last_step.send_replace((key.clone(), RotateKeyResponse::default()));
        }
        let response = self.ask_member(RotateKeyRequest { key: key.clone(), ignore: next.ignore }).await?;
        let phase = response.phase();
        if phase == Phase::Done || (phase >= Phase::Signing && ring.current.public() != key) {
            self.store.update(|stored| promote(stored, &key, phase)).await.map_err(describe)?;
            self.wake.notify_one();
        }
        self.last_step.send_replace((key, response));
        Ok(phase)
    }

    async fn ask_member(&self, request: RotateKeyRequest) -> Result<RotateKeyResponse, String> {
        let cluster = &self.cluster;
        let response = self.exchange.client().rotate_key(request).await;
        response.map(tonic::Response::into_inner).map_err(|status| match status.code() {
            Code::FailedPrecondition => status.message().to_owned(),
            Code::Unimplemented => {
                format!("the federation member of {cluster} runs a release before 0.5.0; upgrade it")
            }
            _ => format!("the federation member of {cluster} does not respond: {}", grpc::error_chain(&status)),
        })
    }
}

/// Returns the entries with which the next key replaces the old key, and with which a rotation that is done ends.
fn promote(stored: StoredKeys, key: &[u8], phase: Phase) -> Result<Entries, StoreError> {
    // Another replica may have ended this rotation, and begun the next.
    let is_same_rotation = stored.ring.next.is_some_and(|next| next.public() == key);
    let Some(next) = stored.next.filter(|_| is_same_rotation) else { return Ok(Entries::new()) };
    let mut entries = Entries::from([(KEY_ENTRY.to_owned(), next.pkcs8().to_vec())]);
    if let Some(members) = stored.members {
        let members = KnownMembers { key: Blob(key.to_vec()), ..members };
        entries.extend(entry(KnownMembers::FILE, KnownMembers::VERSION, &members)?);
    }
    if phase == Phase::Done {
        entries.insert(NextKey::FILE.to_owned(), vec![]);
    }
    Ok(entries)
}

fn describe(error: StoreError) -> String {
    format!("the federation key cannot be read or stored: {}", errors::chain(&*error))
}
