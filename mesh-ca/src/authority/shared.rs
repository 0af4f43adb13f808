//! The files that the replicas of control share: the signer, the trust anchors, the state of rotations and the keys of
//! gateway credentials.
//!
//! They are in one Secret. A replica writes to it only if it has not changed since the replica read it. Of two signers
//! the one with the higher generation wins, and the other files are merged. So all replicas sign with the same CA, and
//! a replica that was away or has an older copy removes nothing.

use std::{path::Path, time::SystemTime};

use isthmus_base::disk::{self, checksum::is_same_content};
use tokio::sync::watch;

use super::Ca;
use crate::{
    CaError, anchors, credential_keys,
    plugin::{FileContents, PluginCa, signer_file},
    rotation::{self, RotationState},
    signer::Signer,
    store,
};

/// The plugin CA that signs, if there is one.
pub const SIGNER: &str = signer_file::FILE;
/// The self-signed root, created once.
pub const ROOT: &str = "authority.json";
/// The keys of gateway credentials.
pub const CREDENTIAL_KEYS: &str = credential_keys::FILE;
/// The trust anchors.
pub const ANCHORS: &str = anchors::FILE;
/// The state of rotations, once there was one.
pub const ROTATION: &str = rotation::FILE;

/// Merges the local copy of a file with the shared one. Returns `None` if the shared one stays as it is.
#[must_use]
pub fn merge_file(file: &str, local: &[u8], shared: &[u8]) -> Option<Vec<u8>> {
    match file {
        CREDENTIAL_KEYS => credential_keys::merge_files(local, shared),
        ANCHORS => anchors::merge_files(local, shared),
        SIGNER => signer_file::merge_files(local, shared),
        ROTATION => rotation::merge_files(local, shared),
        _ => None,
    }
}

impl Ca {
    /// Returns the files of this replica, including the next credential key if it is due. That key takes effect only
    /// after it was written to the Secret and came back through [`Ca::merge_shared`].
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn to_shared(&self, now: SystemTime) -> Result<FileContents, CaError> {
        let signer = self.signer();
        self.update_anchors(|anchors| anchors.set_signer(&signer.anchor, now))?;
        let mut files = FileContents::from([
            (CREDENTIAL_KEYS.to_owned(), self.0.credential_keys.lock().proposal(now)?),
            (ANCHORS.to_owned(), self.0.anchors_file.borrow().clone()),
        ]);
        if let Some(plugin) = signer_file::serialize(&signer, signer.generation, self.trust_domain())? {
            files.insert(SIGNER.to_owned(), plugin);
        }
        if let Some(root) = disk::read(store::authority_path(&self.0.dir))? {
            files.insert(ROOT.to_owned(), root);
        }
        let rotation = self.rotation();
        if rotation.revision > 0 {
            files.insert(ROTATION.to_owned(), rotation.to_bytes()?);
        }
        Ok(files)
    }

    /// Returns the file [`SIGNER`] that makes this plugin CA the next signer of all replicas.
    ///
    /// # Errors
    /// Fails if the file cannot be encoded.
    pub fn next_signer(&self, plugin: &PluginCa) -> Result<Vec<u8>, CaError> {
        let generation = self.signer().generation + 1;
        let file = signer_file::serialize(&plugin.signer, generation, self.trust_domain())?;
        Ok(file.unwrap_or_default())
    }

    /// Applies the shared files.
    ///
    /// # Errors
    /// Returns the error of the first file that cannot be used. The others are applied.
    pub fn merge_shared(&self, shared: &FileContents, now: SystemTime) -> Result<(), CaError> {
        let rotation = shared.get(ROTATION).map_or(Ok(()), |bytes| self.merge_rotation(bytes));
        let anchors = shared.get(ANCHORS).map_or(Ok(()), |bytes| self.merge_anchors(bytes, now));
        let keys = shared.get(CREDENTIAL_KEYS).map_or(Ok(()), |bytes| self.0.credential_keys.lock().merge(bytes));
        rotation.and(anchors).and(keys).and(self.merge_signer(shared, now))
    }

    /// Returns a receiver of the file [`ANCHORS`] and of each change, so that it can be sent to the other replicas
    /// directly.
    #[must_use]
    pub fn watch_anchors(&self) -> watch::Receiver<Vec<u8>> {
        self.0.anchors_file.subscribe()
    }

    /// Adds the trust anchors of another replica.
    ///
    /// # Errors
    /// As [`Ca::merge_shared`].
    pub fn merge_anchors(&self, anchors: &[u8], now: SystemTime) -> Result<(), CaError> {
        self.update_anchors(|local| local.merge(anchors, now))
    }

    fn merge_rotation(&self, bytes: &[u8]) -> Result<(), CaError> {
        let shared = RotationState::parse(bytes)?;
        let mut local = self.0.rotation.lock();
        if shared.revision >= local.revision && shared != *local {
            disk::write_atomic(self.0.dir.join(ROTATION), bytes)?;
            *local = shared;
        }
        Ok(())
    }

    fn merge_signer(&self, shared: &FileContents, now: SystemTime) -> Result<(), CaError> {
        let local = self.signer();
        if let Some(bytes) = shared.get(SIGNER) {
            let file = signer_file::serialize(&local, local.generation, self.trust_domain())?;
            if file
                .is_some_and(|file| is_same_content(&file, bytes) || signer_file::merge_files(&file, bytes).is_some())
            {
                return Ok(());
            }
            return self.switch_signer(PluginCa::parse(Path::new(SIGNER), bytes, self.trust_domain(), now)?);
        }
        match shared.get(ROOT) {
            Some(bytes) if local.plugin_files.is_none() => self.replace_root(bytes, now),
            _ => Ok(()),
        }
    }

    /// Adopts the shared root if it differs from the local one. That happens when the Secret was deleted, and another
    /// replica created a new root before this one could restore the old.
    fn replace_root(&self, bytes: &[u8], now: SystemTime) -> Result<(), CaError> {
        let path = store::authority_path(&self.0.dir);
        if disk::read(&path)?.is_some_and(|local| is_same_content(&local, bytes)) {
            return Ok(());
        }
        let authority = store::parse(&path, bytes, self.trust_domain())?;
        let signer = Signer::from_root(authority.root, authority.key)?;
        tracing::warn!(
            "another replica created a new root certificate for the cluster; this replica now signs with it"
        );
        self.update_anchors(|anchors| anchors.set_signer(&signer.anchor, now))?;
        disk::write_atomic(&path, bytes)?;
        self.use_signer(signer)
    }
}
