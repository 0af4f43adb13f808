//! Replaces the signer while the cluster runs. The next signer is announced first, and the old one stays trusted while
//! certificates that it signed are valid. So every certificate in use is accepted at every moment.

use std::{sync::Arc, time::SystemTime};

use tokio::sync::watch;

use super::{Ca, persist_signer};
use crate::{
    CaError,
    anchors::Anchors,
    plugin::{CERTIFICATE, CHAIN, KEY, PluginCa, ROOT},
    rotation::RotationState,
    signer::{Signer, is_same_authority},
    store,
};

impl PluginCa {
    /// Returns true if [`Ca::generate_root`] created it.
    #[must_use]
    pub fn is_generated(&self) -> bool {
        store::is_next_root(self.certificate())
    }
}

impl Ca {
    /// Creates a self-signed root, which can be announced and sign like a plugin CA.
    ///
    /// # Errors
    /// Fails if no key can be made.
    pub fn generate_root(&self) -> Result<PluginCa, CaError> {
        let (root, key) = store::generate_next_root(self.trust_domain())?;
        let files = [(CERTIFICATE, root.pem()), (KEY, key.serialize_pem()), (ROOT, root.pem()), (CHAIN, root.pem())];
        let files = files.map(|(name, text)| (name.to_owned(), text.into_bytes())).into();
        Ok(PluginCa::read("the new root", &files, self.trust_domain(), SystemTime::now())?)
    }

    /// Returns the state of rotations. It changes through [`Ca::merge_shared`].
    #[must_use]
    pub fn rotation(&self) -> RotationState {
        self.0.rotation.lock().clone()
    }

    /// Returns a receiver that wakes when another certificate begins to sign.
    #[must_use]
    pub fn signer_changes(&self) -> watch::Receiver<()> {
        self.0.signer_changes.subscribe()
    }

    /// Returns true if this plugin CA signs.
    #[must_use]
    pub fn signs_with(&self, plugin: &PluginCa) -> bool {
        let current = self.signer();
        let other = &plugin.signer;
        current.anchor == other.anchor && current.intermediates == other.intermediates
    }

    /// Returns true if this plugin CA has the key, subject and constraints of the signer. Everyone who trusts the signer
    /// accepts its certificates, so it may sign at once.
    #[must_use]
    pub fn is_renewed_by(&self, plugin: &PluginCa) -> bool {
        is_same_authority(&self.signer().anchor, plugin.certificate())
    }

    /// Adds a plugin CA to the trust anchors before it signs, unless it only renews the signer.
    ///
    /// # Errors
    /// Fails if the disk does, if it is revoked, or if there are too many trust anchors. Nothing is changed then.
    pub fn announce(&self, plugin: &PluginCa) -> Result<(), CaError> {
        crate::plugin::revocations::check_signer(&self.0.dir, &plugin.signer)?;
        if self.is_renewed_by(plugin) {
            return Ok(());
        }
        self.update_anchors(|anchors| anchors.announce(&plugin.signer.anchor, SystemTime::now()))
    }

    /// Makes a plugin CA the signer.
    ///
    /// # Errors
    /// As [`Ca::announce`].
    pub fn switch_signer(&self, plugin: PluginCa) -> Result<(), CaError> {
        self.update_anchors(|anchors| anchors.set_signer(&plugin.signer.anchor, SystemTime::now()))?;
        persist_signer(&self.0.dir, &plugin.signer, self.trust_domain())?;
        self.use_signer(plugin.signer)
    }

    /// Signs with a signer that is stored, and only then publishes it as the first root, on which processes renew.
    pub(super) fn use_signer(&self, signer: Signer) -> Result<(), CaError> {
        let anchor = signer.anchor.clone();
        *self.0.signer.lock() = Arc::new(signer);
        self.0.signer_changes.send_replace(());
        self.update_anchors(|anchors| anchors.set_signer(&anchor, SystemTime::now()))
    }

    /// Removes the trust anchors whose certificates have all expired.
    ///
    /// # Errors
    /// As [`Ca::announce`].
    pub fn remove_expired_anchors(&self, now: SystemTime) -> Result<(), CaError> {
        let signer = self.signer();
        self.update_anchors(|anchors| {
            anchors.set_signer(&signer.anchor, now)?;
            anchors.remove_needless(&signer.anchor, now)?;
            anchors.remove_expired(now)
        })
    }

    pub(super) fn update_anchors(
        &self,
        update: impl FnOnce(&mut Anchors) -> Result<(), CaError>,
    ) -> Result<(), CaError> {
        let mut anchors = self.0.anchors.lock();
        update(&mut anchors)?;
        let signer = self.signer();
        let rotation = self.rotation();
        anchors.remove(|anchor| rotation.is_retired(anchor) && *anchor != *signer.anchor)?;
        // Lists merge by union, so another replica may have brought these back.
        anchors.remove_needless(&signer.anchor, SystemTime::now())?;
        let mut certificates = anchors.certificates();
        let bytes = anchors.to_bytes()?;
        // A replica that has not switched yet keeps extending the old signer.
        certificates.sort_by_key(|certificate| *certificate != signer.anchor);
        self.0.anchors_file.send_if_modified(|published| std::mem::replace(published, bytes.clone()) != bytes);
        self.0.roots.send_if_modified(|roots| std::mem::replace(roots, certificates.clone()) != certificates);
        Ok(())
    }
}
