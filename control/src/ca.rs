//! The cluster's certificate authority inside control: control opens it, serves it beside the feed, and gets its own
//! certificate from it.

mod conditions;
mod handle;
pub mod plugin;
mod revocation;
mod rotation;
mod steps;
mod sync;

use std::{sync::Arc, time::SystemTime};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_ca::{Ca, CaError, PluginCa, Settings, TokenReviewer};
use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{drain::Drain, identity::Identity};
use isthmus_wire::identity::certificate_authority_server::CertificateAuthorityServer;
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use tokio::{sync::watch, task::JoinSet};

pub use self::{
    conditions::Delays,
    handle::TrustHandle,
    revocation::RevocationSync,
    rotation::Rotation,
    steps::RotateError,
    sync::{CaSync, Options},
};
use crate::{
    api::CaStatus,
    config::Config,
    error::Error,
    reconciler::{Handle, Input},
    tasks::SpawnBoxed,
    webhook,
};

/// The certificate authority of the cluster.
pub struct Authority(Ca);

/// Opens the CA. A plugin CA that signed before keeps signing. Otherwise the configured plugin CA signs, or else a
/// self-signed root.
fn open_ca(config: &Config, plugin_ca: Option<PluginCa>) -> Result<Ca, CaError> {
    let replicated = config.kubernetes.is_some();
    let settings = Settings { leaf_ttl: config.leaf_ttl(), replicated, ..Settings::default() };
    let (dir, mesh, cluster) = (config.ca_dir(), &config.common.mesh, &config.common.cluster);
    let plugin = match (PluginCa::load(&dir, &cluster.trust_domain(mesh), SystemTime::now()), plugin_ca) {
        (Ok(Some(saved)), _) => Some(saved),
        // If a self-signed root exists, it keeps signing until the plugin CA has been announced.
        (Ok(None), configured) => configured.filter(|_| !Ca::exists_in(&dir)),
        // The stored plugin CA is unusable, so the configured one replaces it at once.
        (Err(_), Some(configured)) => Some(configured),
        (Err(error), None) => return Err(error),
    };
    match plugin {
        Some(plugin) => Ca::open_with_plugin(&dir, mesh, cluster, plugin, settings),
        None => Ca::open_or_create(&dir, mesh, cluster, settings),
    }
}

impl Authority {
    /// Opens the CA, or creates it. Without a plugin CA it gets a self-signed root.
    ///
    /// # Errors
    /// [`Error::Ca`].
    pub fn open(config: &Config, plugin_ca: Option<PluginCa>) -> Result<Self, Error> {
        open_ca(config, plugin_ca).map(Self).map_err(|source| Error::Ca { dir: config.ca_dir(), source })
    }

    /// Issues the identity of control itself, and renews it until the drain closes.
    ///
    /// # Errors
    /// [`Error::Ca`].
    pub fn identity(&self, config: &Config, drain: &Drain) -> Result<Identity, Error> {
        let id = SpiffeId::system(self.0.trust_domain(), "control")?;
        self.0.local_identity(&id, drain.clone()).map_err(|source| Error::Ca { dir: config.ca_dir(), source })
    }

    /// Returns the trust anchors: DER in base64, the signer first.
    #[must_use]
    pub fn roots(&self) -> Vec<String> {
        to_base64(&self.0.roots())
    }

    /// Returns the trust anchors as PEM.
    #[must_use]
    pub fn roots_pem(&self) -> String {
        to_pem(&self.0.roots())
    }

    /// Starts the tasks that keep the CA current: one publishes changes of the trust anchors, the other syncs the CA
    /// with the shared Secret and rotates roots. Returns the trust anchors as PEM, the status of the plugin CA if one
    /// can be configured, and the handle for rotations.
    pub fn start_sync(
        &self,
        config: &Config,
        options: Options,
        reconciler: Handle,
        (tasks, drain): (&mut JoinSet<()>, &Drain),
    ) -> (watch::Receiver<String>, Option<Arc<Mutex<CaStatus>>>, TrustHandle) {
        let (pem_sender, pem_receiver) = watch::channel(self.roots_pem());
        let (publishing, publishing_drain) =
            (publish_roots(self.0.watch_roots(), pem_sender, reconciler), drain.clone());
        tasks.spawn_boxed(async move {
            let _ = publishing_drain.unless_draining(publishing).await;
        });
        let Options { source, shared_secret, events } = options;
        let rotation = source.map(|source| Rotation::new(source, self.0.clone(), config.announce_duration(), events));
        let status = rotation.as_ref().map(Rotation::status);
        let delays = match shared_secret {
            Some(_) => Delays { before_switch: config.announce_duration(), before_retirement: 2 * sync::SYNC_INTERVAL },
            None => Delays::default(),
        };
        let sync = CaSync::new(self.0.clone(), shared_secret, rotation).with_delays(delays);
        let trust = sync.handle();
        tasks.spawn_boxed(sync.run(drain.clone()));
        (pem_receiver, status, trust)
    }

    /// Returns a function that returns the validity of the signing certificate.
    pub fn validity(&self) -> impl Fn() -> (SystemTime, SystemTime) + Send + Sync + use<> {
        let ca = self.0.clone();
        move || ca.validity()
    }

    /// Returns the CA.
    #[must_use]
    pub fn ca(&self) -> Ca {
        self.0.clone()
    }

    /// Issues the serving certificate of the webhooks.
    ///
    /// # Errors
    /// [`Error::Webhook`].
    pub fn webhook_certificate(&self) -> Result<webhook::Certificate, Error> {
        Ok(webhook::Certificate::issue(self.0.clone(), &webhook::DNS_NAMES, webhook::certificate::LIFETIME)?)
    }

    /// Returns the gRPC service. With a reviewer, pods can enrol with a token of their service account.
    #[must_use]
    pub fn service(
        &self,
        reviewer: Option<Arc<dyn TokenReviewer>>,
    ) -> CertificateAuthorityServer<isthmus_ca::grpc::Service> {
        isthmus_ca::service(self.0.clone(), reviewer)
    }
}

async fn publish_roots(
    mut roots: watch::Receiver<Vec<CertificateDer<'static>>>,
    pem_roots: watch::Sender<String>,
    reconciler: Handle,
) {
    while roots.changed().await.is_ok() {
        let latest = roots.borrow_and_update().clone();
        pem_roots.send_replace(to_pem(&latest));
        reconciler.send(Input::CaRoots(to_base64(&latest))).await;
    }
}

fn to_base64(roots: &[CertificateDer<'_>]) -> Vec<String> {
    roots.iter().map(|root| STANDARD.encode(root)).collect()
}

fn to_pem(roots: &[CertificateDer<'_>]) -> String {
    roots.iter().map(|root| isthmus_ca::enrol::to_pem(root)).collect()
}
