//! Rotates plugin CAs. A new one is announced first, and signs after the other clusters had time to learn its root. A
//! renewal with the same key signs at once. An invalid one is reported, and the previous CA keeps signing.

use std::sync::Arc;

use isthmus_ca::{
    Ca, PluginCa,
    plugin::{FileContents, as_pem_files},
};
use isthmus_kubernetes::events::Event;
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Duration, Instant},
};

use super::plugin::{Source, parse};
use crate::api::CaStatus;

/// The result of comparing the source with the signer.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Unchanged,
    /// The plugin CA is invalid, for this reason.
    Reject(String),
    /// There is no plugin CA, and a self-signed root signs.
    Unused,
    /// The plugin CA that signs was removed from its source.
    Missing,
    /// The plugin CA in the source signs already.
    AlreadySigning,
    /// A new plugin CA was announced.
    Announce,
    /// The plugin CA that signs has a new certificate, which needs no announcement.
    Renew,
}

/// What the source had when it was last read.
pub(super) enum Provided {
    Nothing,
    Ca(Box<PluginCa>),
    /// It cannot be read or is invalid, for this reason.
    Unusable(String),
}

/// An announced plugin CA that is to sign.
struct PendingCa {
    ca: PluginCa,
    /// When it may sign. `None`: it is not in the shared Secret yet.
    sign_at: Option<Instant>,
}

/// The rotation of plugin CAs from one source.
pub struct Rotation {
    source: Source,
    ca: Ca,
    /// Time between the announcement of a CA and its first signature.
    announce_duration: Duration,
    /// The content of the source when it was last processed.
    last_entries: Option<FileContents>,
    /// False if the last attempt to read the source failed.
    is_fresh: bool,
    pending: Option<PendingCa>,
    status: Arc<Mutex<CaStatus>>,
    events: Option<mpsc::Sender<Event>>,
    /// The UID of the Secret, for Events.
    uid: String,
}

impl Rotation {
    /// Creates the rotation for a CA that was just opened. `events` receives an Event for each rejected plugin CA.
    #[must_use]
    pub fn new(source: Source, ca: Ca, announce_duration: Duration, events: Option<mpsc::Sender<Event>>) -> Self {
        let last_entries = ca.plugin_files();
        let initial = CaStatus { location: source.location(), signing: last_entries.is_some(), ..CaStatus::default() };
        let status = Arc::new(Mutex::new(initial));
        Self {
            source,
            ca,
            announce_duration,
            last_entries,
            is_fresh: false,
            pending: None,
            status,
            events,
            uid: String::new(),
        }
    }

    /// Returns the status, which the rotation updates.
    #[must_use]
    pub fn status(&self) -> Arc<Mutex<CaStatus>> {
        Arc::clone(&self.status)
    }

    pub(super) fn location(&self) -> String {
        self.source.location()
    }

    pub(super) fn provided(&self) -> Provided {
        match self.last_entries.as_ref().map(|entries| parse(&self.source, entries, self.ca.trust_domain())) {
            _ if !self.is_fresh => Provided::Unusable(format!("{} cannot be read now; try again", self.location())),
            Some(Ok(plugin)) => Provided::Ca(Box::new(plugin)),
            Some(Err(error)) => Provided::Unusable(error.to_string()),
            None => Provided::Nothing,
        }
    }

    /// Returns the plugin CA that is announced and does not sign yet.
    pub(super) fn announced(&self) -> Option<&PluginCa> {
        self.pending.as_ref().map(|pending| &pending.ca)
    }

    /// Reads the source and handles changes.
    pub async fn poll(&mut self) {
        match self.source.read().await {
            Ok(content) => {
                if let Some(content) = &content {
                    self.uid.clone_from(&content.uid);
                }
                self.observe(content.map(|content| content.entries));
            }
            Err(reason) if self.source.is_directory() => {
                self.is_fresh = false;
                // The files are judged again once they can be read, even if they have not changed.
                self.last_entries = None;
                self.set_status(CaStatus { location: self.location(), error: Some(reason), ..CaStatus::default() });
            }
            Err(reason) => {
                self.is_fresh = false;
                tracing::debug!(reason, source = self.source.location(), "the plugin CA cannot be read now; retrying");
            }
        }
    }

    fn observe(&mut self, entries: Option<FileContents>) {
        self.is_fresh = true;
        let location = self.source.location();
        let (signing, announced, error) = match self.next_step(entries) {
            Step::Unchanged => return,
            Step::Reject(reason) => (false, false, Some(reason)),
            Step::Unused => (false, false, None),
            Step::Missing => {
                let reason = format!(
                    "there is no certificate authority in {location} any more; restore it, provide another one, or return \
                     to a self-signed root with `isthmus trust rotate --self-signed`"
                );
                (false, false, Some(reason))
            }
            Step::AlreadySigning => (true, false, None),
            Step::Renew => {
                tracing::info!(location, "the certificate authority was renewed with the same key");
                (true, false, None)
            }
            Step::Announce => (false, true, None),
        };
        self.set_status(CaStatus { location, signing, announced, error });
    }

    /// Stores the status, and logs what is new in it.
    fn set_status(&self, status: CaStatus) {
        let previous = std::mem::replace(&mut *self.status.lock(), status.clone());
        let CaStatus { location, signing, announced, error } = status;
        if let Some(reason) = error.filter(|reason| previous.error.as_ref() != Some(reason)) {
            tracing::error!(reason, "this certificate authority is rejected; the previous one keeps signing");
            if let (Some(events), Some(event)) = (&self.events, self.source.rejection_event(&self.uid, &reason)) {
                let _ = events.try_send(event);
            }
        } else if announced && !previous.announced {
            let seconds = self.announce_duration.as_secs();
            tracing::info!(location, seconds, "a new certificate authority was announced and signs after this time");
        } else if signing && !previous.signing {
            tracing::info!(location, "the new certificate authority signs now");
        }
    }

    fn next_step(&mut self, entries: Option<FileContents>) -> Step {
        if entries.is_some() && entries == self.last_entries && !self.was_replaced() {
            return Step::Unchanged;
        }
        self.last_entries.clone_from(&entries);
        self.pending = None;
        let Some(entries) = entries else {
            return if self.ca.plugin_files().is_some() { Step::Missing } else { Step::Unused };
        };
        let ca = match parse(&self.source, &entries, self.ca.trust_domain()) {
            Ok(plugin) if self.ca.signs_with(&plugin) => return Step::AlreadySigning,
            Ok(plugin) => plugin,
            Err(error) => return Step::Reject(error.to_string()),
        };
        match self.ca.announce(&ca) {
            Ok(()) if self.ca.is_renewed_by(&ca) => {
                self.pending = Some(PendingCa { ca, sign_at: None });
                Step::Renew
            }
            Ok(()) => {
                self.pending = Some(PendingCa { ca, sign_at: None });
                Step::Announce
            }
            Err(error) => {
                // The next poll tries it again.
                self.last_entries = None;
                Step::Reject(error.to_string())
            }
        }
    }

    /// Returns true if the plugin CA in the source was signing, and another replica has replaced it since.
    fn was_replaced(&self) -> bool {
        self.status.lock().signing && self.ca.plugin_files() != self.last_entries.as_ref().map(as_pem_files)
    }

    /// Returns the plugin CA that only renews the signer, and so has nothing to wait for.
    pub(super) fn renewal(&self) -> Option<&PluginCa> {
        self.announced().filter(|plugin| self.is_fresh && self.ca.is_renewed_by(plugin) && !self.ca.signs_with(plugin))
    }

    /// Returns the plugin CA that may sign from now on.
    #[must_use]
    pub fn due(&self, now: Instant) -> Option<&PluginCa> {
        let is_due =
            |pending: &&PendingCa| pending.sign_at.is_some_and(|at| at <= now) && !self.ca.signs_with(&pending.ca);
        self.pending.as_ref().filter(|_| self.is_fresh).filter(is_due).map(|pending| &pending.ca)
    }

    /// Handles that the state of this replica is in the shared Secret: the time of an announced CA starts. If another
    /// replica has switched to it already, it is no longer pending.
    pub fn on_shared(&mut self, now: Instant) {
        let Some(pending) = &mut self.pending else { return };
        if self.ca.signs_with(&pending.ca) {
            self.pending = None;
            self.set_status(CaStatus { location: self.source.location(), signing: true, ..CaStatus::default() });
        } else if let Err(error) = self.ca.announce(&pending.ca) {
            tracing::warn!(%error, "the announced certificate authority cannot be added to the trust anchors");
        } else {
            pending.sign_at.get_or_insert(now + self.announce_duration);
        }
    }
}

#[cfg(test)]
mod tests;
