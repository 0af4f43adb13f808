//! Loads objects from a directory, and reloads them whenever it changes.

use std::{path::PathBuf, sync::Arc, time::SystemTime};

use isthmus_config::{compile::finding, resource::recover_policies};
use isthmus_runtime::{disk, drain::Drain};

use super::{
    directory,
    last_valid::ValidatedFiles,
    rejected_policies::RejectedPolicies,
    saved_texts::{SavedState, SavedTexts},
    unique_objects::UniqueObjects,
};
use crate::{
    objects::{self, Diagnostic, Objects, SourceSnapshot},
    reconciler::{Handle, Input},
};

/// The directory as a source of objects.
pub struct Source {
    directory: PathBuf,
    reader: directory::Reader,
    state_files: SavedTexts,
    /// True if the active texts are on disk.
    saved: bool,
    reconciler: Handle,
    validated_files: ValidatedFiles<Arc<Objects>>,
    policies: RejectedPolicies,
    unique: UniqueObjects,
    /// The error if the directory cannot be listed.
    list_error: Option<String>,
    /// True once the directory was listed, now or in an earlier run.
    loaded: bool,
}

impl Source {
    /// Opens the source with the last valid texts in `file`.
    ///
    /// # Errors
    /// Fails if the file exists and cannot be read.
    pub fn open(directory: PathBuf, file: PathBuf, reconciler: Handle) -> Result<Self, disk::DiskError> {
        let (state_files, saved) = SavedTexts::open(file)?;
        let loaded = saved.is_some();
        let SavedState { texts, winners, rejected, .. } = saved.unwrap_or_default();
        let validated_files = ValidatedFiles::from_saved(texts, parse_file).with_rejected(rejected, parse_file);
        let mut policies = RejectedPolicies::default();
        let unique = UniqueObjects::from_saved(&policies.active(&validated_files, recover_policies), &winners);
        Ok(Self {
            directory,
            reader: directory::Reader::default(),
            state_files,
            saved: true,
            reconciler,
            validated_files,
            policies,
            unique,
            list_error: None,
            loaded,
        })
    }

    /// Publishes the active objects to the reconciler, now and after each change, until the drain.
    pub async fn run(mut self, drain: Drain) {
        let mut watcher = directory::ChangeWatcher::new(&self.directory);
        self.reload().await;
        self.publish().await;
        loop {
            tokio::select! {
                () = drain.draining() => return self.state_files.close(self.state()).await,
                () = watcher.changed() => {
                    if self.reload().await {
                        self.publish().await;
                    } else if !self.saved {
                        self.persist().await;
                    }
                }
            }
        }
    }

    async fn reload(&mut self) -> bool {
        let (directory, mut reader) = (self.directory.clone(), std::mem::take(&mut self.reader));
        let listing = tokio::task::spawn_blocking(move || (reader.list(&directory, SystemTime::now()), reader));
        let Ok((result, reader)) = listing.await else { return false };
        self.reader = reader;
        match result {
            Ok(listing) => {
                self.loaded = true;
                let was_unlisted = self.list_error.take().is_some();
                self.validated_files.update_changed(listing, parse_changed_file) || was_unlisted
            }
            Err(error) => {
                let reason = format!("the directory cannot be listed: {error}; the last valid objects stay active");
                self.list_error.replace(reason.clone()) != Some(reason)
            }
        }
    }

    async fn publish(&mut self) {
        let mut files = self.validated_files.invalid_statuses();
        let active = self.unique.update(&self.policies.active(&self.validated_files, recover_policies), &mut files);
        if let Some(reason) = self.list_error.clone() {
            let file = self.directory.display().to_string();
            let error =
                Diagnostic { file: file.clone(), line: 0, field: String::new(), kind: finding::Kind::Invalid, reason };
            files.push((file, false, vec![error]));
        }
        for error in files.iter().flat_map(|(_, _, errors)| errors) {
            tracing::error!(%error, "a configuration file is invalid; its last valid content stays active");
        }
        self.reconciler
            .send(Input::Sources(SourceSnapshot {
                loaded: self.loaded,
                revision: 0,
                objects: Arc::new(active),
                invalid: Arc::new(files),
                texts: self.validated_files.current_texts(),
                topology: None,
            }))
            .await;
        if self.loaded {
            self.persist().await;
        }
    }

    async fn persist(&mut self) {
        self.saved = self.state_files.save(self.state()).await;
    }

    fn state(&self) -> SavedState {
        let mut state = SavedState::new(self.validated_files.active_texts(), self.unique.winners());
        state.rejected = self.policies.texts();
        state
    }
}

fn parse_changed_file(
    file: &str,
    text: &str,
    previous: Option<(&str, &Arc<Objects>)>,
) -> Result<Arc<Objects>, Vec<Diagnostic>> {
    let none = Arc::default();
    let (last_valid, objects) = previous.unwrap_or(("", &none));
    objects::parse_changed(file, text, (last_valid, objects)).map(Arc::new)
}

fn parse_file(file: &str, text: &str) -> Result<Arc<Objects>, Vec<Diagnostic>> {
    objects::parse(file, text).map(Arc::new)
}
