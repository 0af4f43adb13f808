//! The state of a workload while an Istio runs beside the mesh: Istio's settings, and the second certificate.
//! `docs/architecture/istio-coexistence.md` describes the whole.
//!
//! | module | purpose |
//! | --- | --- |
//! | `certificate` | gets the certificate from Istio's CA, and renews it |
//! | `metadata` | the headers by which proxies tell each other their labels for metrics |
//! | `request` | the headers of a request that Istio's servers rely on |
//! | `inbound::istio`, `inbound::hbone` | serve Istio's clients |
//! | `forward::istio`, `upstream::istio` | decide how a pod of Istio's is reached, and connect to it |

pub(crate) mod certificate;
pub(crate) mod metadata;
pub(crate) mod request;

use std::{path::PathBuf, sync::Arc};

use arc_swap::ArcSwapOption;
use isthmus_mesh::model::{Resource, istio::Settings};
use isthmus_runtime::{feed::Upsert, istio::IstioIdentity};
use tokio::sync::watch;

use self::metadata::OwnMetadata;
use crate::config;

/// The ALPN name that all of Istio's sidecars offer. Their other names begin with it and a hyphen.
pub(crate) const ALPN: &[u8] = b"istio";

/// What all workers of a workload share.
pub(crate) struct Coexistence {
    /// `None`: the workload takes no part, because it was created before the coexistence began.
    token_file: Option<PathBuf>,
    /// `None`: there is no Istio.
    settings: watch::Sender<Option<Arc<Settings>>>,
    /// `None` until Istio's CA has answered.
    identity: ArcSwapOption<IstioIdentity>,
    /// `None` until there are settings. It stays for the requests that are open when the coexistence ends.
    metadata: ArcSwapOption<OwnMetadata>,
    /// Changes with the certificate and the roots.
    changes: watch::Sender<()>,
}

impl Coexistence {
    pub(crate) fn new(config: &config::Settings) -> Self {
        Self {
            token_file: config.existing_istio_token().cloned(),
            settings: watch::Sender::new(None),
            identity: ArcSwapOption::empty(),
            metadata: ArcSwapOption::empty(),
            changes: watch::Sender::new(()),
        }
    }

    /// Takes note of an update of the feed.
    pub(crate) fn update(&self, config: &config::Settings, upserts: &[Upsert], removals: &[String]) {
        if self.token_file.is_none() {
            return;
        }
        for Upsert { resource, .. } in upserts {
            let Resource::IstioSettings(settings) = resource else { continue };
            let mut settings = Settings::clone(settings);
            // A control that has just started has not read the roots yet.
            let known = || self.settings()?.installation.roots.clone();
            settings.installation.roots = settings.installation.roots.or_else(known);
            self.metadata.store(Some(Arc::new(OwnMetadata::new(config, &settings.installation.cluster_id))));
            self.settings.send_replace(Some(Arc::new(settings)));
        }
        if removals.iter().any(|key| key == Settings::KEY) {
            self.settings.send_replace(None);
        }
    }

    /// Returns true if this workload speaks Istio's protocols with Istio's pods.
    pub(crate) fn is_on(&self) -> bool {
        self.settings().is_some()
    }

    pub(crate) fn settings(&self) -> Option<Arc<Settings>> {
        // Most proxies never have a token, and their connections take no lock here.
        self.token_file.as_ref().and_then(|_| self.settings.borrow().clone())
    }

    pub(crate) fn identity(&self) -> Option<Arc<IstioIdentity>> {
        self.identity.load_full()
    }

    pub(crate) fn metadata(&self) -> Option<Arc<OwnMetadata>> {
        self.metadata.load_full()
    }

    /// Completes once the workload has its certificate, or needs none. The feed must have been complete.
    pub(crate) async fn until_ready(&self) {
        let mut changes = self.changes();
        while self.is_on() && self.identity().is_none() {
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Changes when the open connections of Istio's clients must be checked again.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}
