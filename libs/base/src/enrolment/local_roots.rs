//! Keeps the roots of the local trust domain current through rotations.
//!
//! Control's feed decides which they are. The enrolment and the CA's answers have them too, but may lag behind, so they
//! only add a root when it first appears in them. A retired root therefore does not return. The roots are stored in
//! `roots.json`, because an enrolment file keeps those of the day on which it was written.

use std::path::{Path, PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use crate::{disk, identity::Identity, trust_report::fingerprint};

/// The version of the file's layout.
const LAYOUT: u32 = 1;

type Roots = Vec<CertificateDer<'static>>;

/// The roots that one source had last.
pub(super) struct LastSeen(Mutex<Roots>);

impl LastSeen {
    pub(super) fn new(roots: &[CertificateDer<'static>]) -> Self {
        Self(Mutex::new(roots.to_vec()))
    }

    /// Trusts the roots that are new in the source. Returns true if the source has changed.
    pub(super) fn update(&self, identity: &Identity, current: &[CertificateDer<'static>]) -> bool {
        let last = std::mem::replace(&mut *self.0.lock(), current.to_vec());
        let trusted = identity.local_roots();
        let is_new = |root| !last.contains(root) && !trusted.contains(root);
        if current.iter().any(is_new) {
            // The source is ahead of the feed, so it also knows better which root signs.
            let ahead = current.iter().filter(|root| is_new(root) || trusted.contains(root));
            identity.set_local_roots(ahead.chain(&trusted).cloned());
        }
        last != current
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedRoots {
    /// The fingerprints of the enrolment's roots, which these replace.
    replaces: Vec<u64>,
    roots: Vec<String>,
}

/// The file with the roots that replace those of one enrolment.
pub(super) struct RootsFile {
    path: PathBuf,
    replaces: Vec<u64>,
}

impl RootsFile {
    pub(super) fn new(state_dir: &Path, enrolled: &[CertificateDer<'_>]) -> Self {
        Self { path: state_dir.join("roots.json"), replaces: enrolled.iter().map(|root| fingerprint(root)).collect() }
    }

    /// Returns the stored roots, unless the enrolment has got other roots since.
    pub(super) fn load(&self) -> Option<Roots> {
        let saved = disk::load_versioned::<SavedRoots>(&self.path, LAYOUT)
            .inspect_err(
                |error| tracing::warn!(%error, "the stored roots cannot be used; using those of the enrolment"),
            )
            .ok()?
            .filter(|saved| saved.replaces == self.replaces)?;
        saved.roots.iter().map(|text| STANDARD.decode(text).ok().map(CertificateDer::from)).collect()
    }

    /// Stores the roots whenever they differ from `stored`.
    pub(super) async fn follow(&self, identity: &Identity, mut stored: Roots) {
        let mut changes = identity.trust_changes();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let current = identity.local_roots();
            if current == stored {
                continue;
            }
            let roots = current.iter().map(|root| STANDARD.encode(root)).collect();
            let path = self.path.clone();
            let saved = SavedRoots { replaces: self.replaces.clone(), roots };
            match tokio::task::spawn_blocking(move || disk::store_versioned(path, LAYOUT, &saved)).await {
                Ok(Err(error)) => {
                    tracing::warn!(%error, "new roots are in use but could not be stored; a restart may need a new enrolment");
                }
                _ => stored = current,
            }
        }
    }
}
