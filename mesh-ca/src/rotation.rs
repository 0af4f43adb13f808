//! The progress of the last rotation that an operator asked for, and the roots that rotations have retired.
//!
//! It is stored in `rotation.json` and shared by the replicas of control, so any of them continues after a restart. Each
//! change has the next revision, and of two copies the higher revision wins.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::SystemTime,
};

use isthmus_base::{disk, trust_report::fingerprint};
use isthmus_types::name::TrustDomain;
use serde::{Deserialize, Serialize};

use crate::{CaError, PluginCa, plugin::signer_file};

/// The name of the file.
pub(crate) const FILE: &str = "rotation.json";
/// The format of the file.
const FORMAT_VERSION: u32 = 1;
/// The number of retired roots that are remembered.
const MAX_RETIRED: usize = 256;

/// The last step of a rotation that is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// The new root is in the trust bundle. The old one signs.
    Announced,
    /// All clusters accept the new root.
    Acknowledged,
    /// The new root signs, and certificates are renewed.
    Switched,
    /// The old roots are no longer trusted. The rotation is complete.
    Retired,
    /// The plugin CA has changed meanwhile, which ended the rotation.
    Superseded,
}

/// One rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The fingerprint of the new root.
    pub root: u64,
    /// The last step that is done.
    pub step: Step,
    /// The user who started it.
    pub author: String,
    /// When it started, in Unix milliseconds.
    pub started_ms: u64,
    /// When the last step was done, in Unix milliseconds.
    pub step_ms: u64,
    /// The clusters and processes that it does not wait for.
    pub ignored: BTreeSet<String>,
}

/// The content of the file.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotationState {
    pub(crate) revision: u64,
    /// The last rotation.
    pub last: Option<Progress>,
    /// The files of the next signer, in base64, until it signs.
    successor: BTreeMap<String, String>,
    /// Fingerprints, newest first. Lists of trust anchors merge by union, so a removal has to be recorded.
    retired: Vec<u64>,
}

impl RotationState {
    /// Returns the rotation that has not ended.
    #[must_use]
    pub fn running(&self) -> Option<&Progress> {
        self.last.as_ref().filter(|last| last.step < Step::Retired)
    }

    /// Starts a rotation to this CA.
    pub fn start(&mut self, successor: &PluginCa, author: String, now_ms: u64) {
        let root = fingerprint(successor.certificate());
        let ignored = BTreeSet::new();
        self.last =
            Some(Progress { root, step: Step::Announced, author, started_ms: now_ms, step_ms: now_ms, ignored });
        self.successor = signer_file::encode_files(&successor.signer);
    }

    /// Records that a step is done.
    pub fn complete(&mut self, step: Step, now_ms: u64) {
        if let Some(last) = &mut self.last {
            last.step = step;
            last.step_ms = now_ms;
        }
        if step >= Step::Switched {
            self.successor.clear();
        }
    }

    /// Returns the CA that is announced and does not sign yet.
    ///
    /// # Errors
    /// Fails if it can no longer sign.
    pub fn successor(&self, domain: &TrustDomain, now: SystemTime) -> Result<Option<PluginCa>, CaError> {
        let decode = || PluginCa::decode(Path::new(FILE), self.successor.clone(), domain, now);
        (!self.successor.is_empty()).then(decode).transpose()
    }

    /// Ends the trust in a root.
    pub fn retire(&mut self, root: u64) {
        self.retired.insert(0, root);
        self.retired.truncate(MAX_RETIRED);
    }

    /// Allows a retired root to be announced again.
    pub fn reinstate(&mut self, root: u64) {
        self.retired.retain(|retired| *retired != root);
    }

    pub(crate) fn is_retired(&self, certificate: &[u8]) -> bool {
        self.retired.contains(&fingerprint(certificate))
    }

    /// Returns the content of the file that replaces the one from which this state was read.
    ///
    /// # Errors
    /// Fails if it cannot be encoded.
    pub fn into_next_revision(self) -> Result<Vec<u8>, CaError> {
        Self { revision: self.revision.saturating_add(1), ..self }.to_bytes()
    }

    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>, CaError> {
        Ok(disk::encode_versioned(FILE, FORMAT_VERSION, self)?)
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, CaError> {
        Ok(disk::parse_versioned(FILE, FORMAT_VERSION, bytes)?)
    }

    pub(crate) fn load(dir: &Path) -> Result<Self, CaError> {
        Ok(disk::load_versioned(dir.join(FILE), FORMAT_VERSION)?.unwrap_or_default())
    }
}

/// Returns the local file if its revision is higher, or `None` if the shared one wins.
pub(crate) fn merge_files(local: &[u8], shared: &[u8]) -> Option<Vec<u8>> {
    let revision = |bytes| RotationState::parse(bytes).ok().map(|state| state.revision);
    (revision(local)? > revision(shared)?).then(|| local.to_vec())
}
