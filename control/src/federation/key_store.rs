//! Reads and writes the private federation keys: in their Secret on Kubernetes, and otherwise in files.

use std::{error::Error, path::PathBuf};

use isthmus_kubernetes::shared_secret::{Entries, SecretContents, SharedSecret};
use isthmus_runtime::{
    disk,
    federation_key::{KeyRing, KnownMembers, NextKey},
};

/// The entry of the key itself. Its file may have any name.
pub(super) const KEY_ENTRY: &str = "key.der";
/// All entries, in the order in which their files are written. The next key ends last, so a crash repeats the others.
const ENTRIES: [&str; 3] = [KnownMembers::FILE, KEY_ENTRY, NextKey::FILE];

pub(super) type StoreError = Box<dyn Error + Send + Sync>;

/// Where the federation key is kept.
#[derive(Clone)]
pub struct KeyStore {
    /// Its file.
    pub file: PathBuf,
    /// Its Secret on Kubernetes, which the member mounts.
    pub secret: Option<SharedSecret>,
}

/// The content of a [`KeyStore`].
pub(super) struct StoredKeys {
    pub(super) ring: KeyRing,
    pub(super) next: Option<NextKey>,
    /// `None` also if the record is damaged, or belongs to an earlier installation.
    pub(super) members: Option<KnownMembers>,
}

impl KeyStore {
    pub(super) async fn read(&self) -> Result<StoredKeys, StoreError> {
        let Some(secret) = &self.secret else { return self.parse(&self.read_files()?) };
        let entries = fetch(secret).await?.entries;
        let stored = self.parse(&entries)?;
        // Control starts with this copy while the API server is down.
        if let Some(key) = entries.get(KEY_ENTRY)
            && disk::read(&self.file)?.as_ref() != Some(key)
        {
            disk::write_atomic(&self.file, key)?;
        }
        Ok(stored)
    }

    /// Writes the entries that `change` returns. It is called again if another replica has written meanwhile.
    pub(super) async fn update(
        &self,
        change: impl Fn(StoredKeys) -> Result<Entries, StoreError>,
    ) -> Result<(), StoreError> {
        let Some(secret) = &self.secret else {
            // Files have no version, so the tasks of this process take turns.
            static FILES: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
            let _turn = FILES.lock();
            return self.write_files(&change(self.parse(&self.read_files()?)?)?);
        };
        loop {
            let current = fetch(secret).await?;
            let changed = change(self.parse(&current.entries)?)?;
            if secret.write(Some(&current), changed).await? {
                return Ok(());
            }
        }
    }

    fn path(&self, entry: &str) -> PathBuf {
        if entry == KEY_ENTRY { self.file.clone() } else { self.file.with_file_name(entry) }
    }

    fn parse(&self, entries: &Entries) -> Result<StoredKeys, StoreError> {
        let bytes = |entry: &str| entries.get(entry).map(Vec::as_slice).unwrap_or_default();
        let next = NextKey::parse(&self.path(NextKey::FILE), bytes(NextKey::FILE))?;
        let ring = KeyRing::parse(&self.file, bytes(KEY_ENTRY), next.as_ref())?;
        let members = disk::parse_versioned(KnownMembers::FILE, KnownMembers::VERSION, bytes(KnownMembers::FILE)).ok();
        let members = members.filter(|members: &KnownMembers| ring.find(&members.key.0).is_some());
        Ok(StoredKeys { ring, next, members })
    }

    fn read_files(&self) -> Result<Entries, StoreError> {
        let mut entries = Entries::new();
        for entry in ENTRIES {
            entries.extend(disk::read(self.path(entry))?.map(|bytes| (entry.to_owned(), bytes)));
        }
        Ok(entries)
    }

    fn write_files(&self, entries: &Entries) -> Result<(), StoreError> {
        for entry in ENTRIES {
            match entries.get(entry) {
                Some(bytes) if bytes.is_empty() => std::fs::remove_file(self.path(entry))?,
                Some(bytes) => disk::write_atomic(self.path(entry), bytes)?,
                None => {}
            }
        }
        Ok(())
    }
}

async fn fetch(secret: &SharedSecret) -> Result<SecretContents, StoreError> {
    Ok(secret.fetch().await?.ok_or("the Secret of the federation key does not exist")?)
}

/// Returns the entry of a state file.
pub(super) fn entry(name: &str, version: u32, body: &impl serde::Serialize) -> Result<Entries, StoreError> {
    Ok(Entries::from([(name.to_owned(), disk::encode_versioned(name, version, body)?)]))
}
