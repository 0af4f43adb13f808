//! Files that all replicas of a role share through a Secret, such as the cluster's certificate authority and its
//! federation key. The first replica creates them; if two start at once, the API server accepts the Secret of one.
//!
//! Writes are conditional on the version that was read ([`SharedSecret::write`]). After a conflict the Secret is read
//! again, so a replica never overwrites content that it has not seen.

mod error;
mod retry;

use std::{collections::BTreeMap, path::Path, time::Duration};

use isthmus_runtime::{disk, drain::Drain};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Api, Client, ResourceExt,
    api::{ObjectMeta, Patch, PatchParams, PostParams},
};
use serde_json::json;

pub use error::SharedSecretError;
use retry::retry_while_unavailable;
pub use retry::{find_secret, wait_for_secret};

/// Marker file next to the shared files: they were in sync with the Secret, so they can be used while the API server is
/// down.
const SYNCED_MARKER: &str = "in-secret";
/// If local files exist, the API server is not waited for longer than this.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Field manager of everything that control writes.
pub const FIELD_MANAGER: &str = "isthmus-control";

/// Entries of a Secret.
pub type Entries = BTreeMap<String, Vec<u8>>;

/// Merges a local file with the Secret's entry: gets the name, the local and the shared content. `None` keeps the entry
/// of the Secret.
pub type MergeFile = fn(&str, &[u8], &[u8]) -> Option<Vec<u8>>;

/// A Secret and the files that it holds.
#[derive(Clone)]
pub struct SharedSecret {
    secrets: Api<Secret>,
    namespace: String,
    name: String,
    required_files: &'static [&'static str],
    optional_files: &'static [&'static str],
    one_of_files: &'static [&'static str],
    merge: MergeFile,
}

/// Entries of a Secret, with the version that they were read in.
#[derive(Clone, Debug, Default)]
pub struct SecretContents {
    /// The entries.
    pub entries: Entries,
    /// UID of the Secret.
    pub uid: String,
    resource_version: Option<String>,
}

impl SecretContents {
    fn from_secret(secret: Secret) -> Self {
        let (uid, resource_version) = (secret.uid().unwrap_or_default(), secret.resource_version());
        let entries = secret.data.unwrap_or_default().into_iter().map(|(name, ByteString(bytes))| (name, bytes));
        Self { entries: entries.collect(), uid, resource_version }
    }

    /// A replica of a release before 0.4.0 removes checksums. If they were added again, the replicas would write in turns.
    fn contains(&self, entries: &Entries) -> bool {
        entries.iter().all(|(name, bytes)| {
            self.entries.get(name).is_some_and(|shared| disk::checksum::is_same_content(shared, bytes))
        })
    }
}

/// Records that the files in `dir` are in sync with the Secret.
fn mark_synced(dir: &Path) -> Result<(), SharedSecretError> {
    Ok(disk::write_atomic(dir.join(SYNCED_MARKER), b"")?)
}

impl SharedSecret {
    /// Creates a handle for the Secret `name`, whose entries are these files.
    #[must_use]
    pub fn new(client: &Client, namespace: &str, name: &str, required_files: &'static [&'static str]) -> Self {
        let secrets = Api::namespaced(client.clone(), namespace);
        Self {
            secrets,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            required_files,
            optional_files: &[],
            one_of_files: &[],
            merge: |_, _, _| None,
        }
    }

    /// Adds files that may be missing.
    #[must_use]
    pub fn with(self, optional_files: &'static [&'static str]) -> Self {
        Self { optional_files, ..self }
    }

    /// Requires at least one of these entries.
    #[must_use]
    pub fn with_one_of(self, one_of_files: &'static [&'static str]) -> Self {
        Self { one_of_files, ..self }
    }

    /// Sets a function that merges local files with the Secret's entries.
    #[must_use]
    pub fn with_merge(self, merge: MergeFile) -> Self {
        Self { merge, ..self }
    }

    /// Reads the Secret; `None` if it does not exist.
    ///
    /// # Errors
    /// [`SharedSecretError::Request`].
    pub async fn fetch(&self) -> Result<Option<SecretContents>, SharedSecretError> {
        let found = self.secrets.get_opt(&self.name).await.map_err(|error| self.request_error("read", error))?;
        Ok(found.map(SecretContents::from_secret))
    }

    /// Writes entries if the Secret still has the version `expected` (`None`: does not exist). Entries that are up to
    /// date are not written. Returns false after a conflict, without a change.
    ///
    /// # Errors
    /// [`SharedSecretError::Request`].
    pub async fn write(&self, expected: Option<&SecretContents>, entries: Entries) -> Result<bool, SharedSecretError> {
        let written = match expected {
            Some(current) if current.contains(&entries) => return Ok(true),
            Some(current) => self.patch(current, entries).await,
            None => {
                let params = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
                self.secrets.create(&params, &self.to_secret(entries)).await.map(drop)
            }
        };
        match written {
            Ok(()) => Ok(true),
            // Another replica has written first, or the Secret was deleted.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(false),
            Err(error) => Err(self.request_error("written", error)),
        }
    }

    async fn patch(&self, expected: &SecretContents, entries: Entries) -> Result<(), kube::Error> {
        let data: BTreeMap<_, _> = entries.into_iter().map(|(file, bytes)| (file, ByteString(bytes))).collect();
        let patch = Patch::Merge(json!({ "metadata": { "resourceVersion": expected.resource_version }, "data": data }));
        self.secrets.patch(&self.name, &PatchParams::default(), &patch).await.map(drop)
    }

    /// Copies the Secret's entries into `dir`. `generate` creates missing files and validates existing ones; without a
    /// Secret, one is created from them. If the API server is down, the files of an earlier run are used; without such
    /// files, requests are repeated until the drain.
    ///
    /// # Errors
    /// [`SharedSecretError`].
    pub async fn sync_to_dir(
        &self,
        dir: &Path,
        generate: impl Fn() -> Result<(), String>,
        drain: &Drain,
    ) -> Result<(), SharedSecretError> {
        disk::make_dir(dir)?;
        if self.is_synced(dir) {
            match tokio::time::timeout(REQUEST_TIMEOUT, self.try_sync(dir, &generate)).await {
                Ok(Err(error)) if error.is_transient() => self.log_unavailable(&error.cause()),
                Ok(outcome) => return outcome.and_then(|()| mark_synced(dir)),
                Err(_) => self.log_unavailable("it does not respond"),
            }
            // The files may have been removed because another replica's Secret won.
            if self.is_synced(dir) {
                return generate().map_err(|reason| self.generate_error(reason));
            }
        }
        retry_while_unavailable(&self.name, drain, || self.try_sync(dir, &generate)).await?;
        mark_synced(dir)
    }

    /// Returns true if `dir` holds the files of the Secret from an earlier run.
    #[must_use]
    pub fn is_synced(&self, dir: &Path) -> bool {
        let exists = |file: &&str| dir.join(file).exists();
        let has_one_of = self.one_of_files.is_empty() || self.one_of_files.iter().any(&exists);
        has_one_of && exists(&SYNCED_MARKER) && self.required_files.iter().all(exists)
    }

    fn log_unavailable(&self, error: &str) {
        tracing::warn!(secret = self.name, error, "the API server is unavailable; using the local copy of the Secret");
    }

    async fn try_sync(&self, dir: &Path, generate: &impl Fn() -> Result<(), String>) -> Result<(), SharedSecretError> {
        loop {
            let current = self.fetch().await?;
            match &current {
                Some(contents) => {
                    self.write_files(contents, dir)?;
                    generate().map_err(|reason| self.reject_contents(dir, reason))?;
                }
                None => generate().map_err(|reason| self.generate_error(reason))?,
            }
            // Files that were generated in addition to the Secret's entries are added to it.
            if self.write(current.as_ref(), self.read_files(dir)?).await? {
                return Ok(());
            }
            // Another replica has created the Secret first; the files that were generated here are discarded.
            if current.is_none() {
                self.remove_files(dir);
            }
        }
    }

    fn generate_error(&self, reason: String) -> SharedSecretError {
        SharedSecretError::Generate { namespace: self.namespace.clone(), name: self.name.clone(), reason }
    }

    fn remove_files(&self, dir: &Path) {
        let all = self.required_files.iter().chain(self.optional_files).chain(&[SYNCED_MARKER]);
        all.for_each(|file| drop(std::fs::remove_file(dir.join(file))));
    }

    /// Removes unusable files, so that they are not used again after the Secret was deleted.
    fn reject_contents(&self, dir: &Path, reason: String) -> SharedSecretError {
        self.remove_files(dir);
        SharedSecretError::InvalidContents { namespace: self.namespace.clone(), name: self.name.clone(), reason }
    }

    fn write_files(&self, contents: &SecretContents, dir: &Path) -> Result<(), SharedSecretError> {
        for file in self.required_files {
            if !contents.entries.contains_key(*file) {
                return Err(self.missing_entry(file));
            }
        }
        if let Some(first) = self.one_of_files.first()
            && !self.one_of_files.iter().any(|file| contents.entries.contains_key(*file))
        {
            return Err(self.missing_entry(first));
        }
        for file in self.required_files.iter().chain(self.optional_files) {
            let Some(shared) = contents.entries.get(*file) else { continue };
            let path = dir.join(file);
            let local = disk::read(&path)?;
            let merged = local.and_then(|local| (self.merge)(file, &local, shared));
            disk::write_atomic(path, merged.as_ref().unwrap_or(shared))?;
        }
        Ok(())
    }

    fn missing_entry(&self, entry: &str) -> SharedSecretError {
        SharedSecretError::MissingEntry {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            entry: entry.to_owned(),
        }
    }

    fn read_files(&self, dir: &Path) -> Result<Entries, SharedSecretError> {
        let mut entries = Entries::new();
        for file in self.required_files {
            let bytes = disk::read(dir.join(file))?.ok_or_else(|| self.missing_entry(file))?;
            entries.insert((*file).to_owned(), bytes);
        }
        for file in self.optional_files {
            if let Some(bytes) = disk::read(dir.join(file))? {
                entries.insert((*file).to_owned(), bytes);
            }
        }
        Ok(entries)
    }

    fn to_secret(&self, entries: Entries) -> Secret {
        let data = entries.into_iter().map(|(file, bytes)| (file, ByteString(bytes))).collect();
        let labels = [("app.kubernetes.io/part-of", "isthmus"), ("app.kubernetes.io/managed-by", FIELD_MANAGER)];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let metadata = ObjectMeta { name: Some(self.name.clone()), labels: Some(labels), ..ObjectMeta::default() };
        Secret { metadata, data: Some(data), type_: Some("isthmus.dev/files".into()), ..Secret::default() }
    }

    fn request_error(&self, doing: &'static str, error: kube::Error) -> SharedSecretError {
        SharedSecretError::Request {
            doing,
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            source: Box::new(error),
        }
    }
}
