//! Reads and watches the directory of YAML objects.
//!
//! The *directory* is watched, not its files: editors replace files, and a ConfigMap volume swaps its `..data` link. An
//! event only triggers a new listing. A slow poll finds changes without an event.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use isthmus_config::resource::{Undecodable, decode};
use notify::{RecursiveMode, Watcher};
use tokio::sync::mpsc;

use super::last_valid::{Listing, Unreadable};

/// Largest accepted file in bytes. etcd stores objects of at most 1.5 MiB.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// The directory is read once there was no further event for this time.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Longest time that an event waits for others.
const MAX_DEBOUNCE: Duration = Duration::from_millis(500);
/// Interval of the poll.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A file that changed less long ago is read again. A second change within one tick of its clock would not show.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Device, inode, size and `ctime`, which every write changes.
type Stamp = (u64, u64, u64, i64, i64);

/// Lists a directory, and reads only the files that may have changed.
#[derive(Default)]
pub struct Reader {
    settled: HashMap<String, (Stamp, Arc<str>)>,
}

impl Reader {
    /// Returns all `.yaml` and `.yml` files of the directory, in any letter case, except hidden ones such as `..data`.
    /// Links are followed.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed.
    pub fn list(&mut self, directory: &Path, now: SystemTime) -> io::Result<Listing> {
        let (mut listing, mut previous) = (Listing::new(), std::mem::take(&mut self.settled));
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let extension = Path::new(&name).extension().unwrap_or_default();
            if name.starts_with('.') || !["yaml", "yml"].iter().any(|wanted| extension.eq_ignore_ascii_case(wanted)) {
                continue;
            }
            let content = match read(&entry.path(), previous.remove(&name)) {
                Ok((stamp, Ok(text))) if is_settled(stamp, now) => {
                    self.settled.insert(name.clone(), (stamp, Arc::clone(&text)));
                    Ok(text)
                }
                Ok((_, text)) => {
                    text.map_err(|error| Unreadable { reason: error.reason, partial_text: Some(error.text) })
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => Err(Unreadable { reason: error.to_string(), partial_text: None }),
            };
            listing.insert(name, content);
        }
        Ok(listing)
    }
}

fn is_settled((.., seconds, _): Stamp, now: SystemTime) -> bool {
    let settled = now.duration_since(UNIX_EPOCH + SETTLE_TIME).unwrap_or_default();
    u64::try_from(seconds).is_ok_and(|changed| changed < settled.as_secs())
}

/// Returns the text of a file, which is the known one while its stamp is the same.
fn read(path: &Path, known: Option<(Stamp, Arc<str>)>) -> io::Result<(Stamp, Result<Arc<str>, Undecodable>)> {
    // NFS renews the attributes of a file when it is opened.
    let mut file = File::open(path)?;
    let metadata = file.metadata()?;
    let size = metadata.len();
    let stamp = (metadata.dev(), metadata.ino(), size, metadata.ctime(), metadata.ctime_nsec());
    if let Some((_, text)) = known.filter(|(known, _)| *known == stamp) {
        return Ok((stamp, Ok(text)));
    }
    if size > MAX_FILE_BYTES {
        let reason = format!("the file has {size} bytes; at most {MAX_FILE_BYTES} are read");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    let mut bytes = vec![];
    file.read_to_end(&mut bytes)?;
    Ok((stamp, decode(bytes).map(Arc::from)))
}

fn is_write(event: &notify::Event) -> bool {
    use notify::event::{AccessKind, AccessMode, EventKind};
    event.kind == EventKind::Access(AccessKind::Close(AccessMode::Write))
}

/// Reports when the directory may have changed.
pub struct ChangeWatcher {
    events: mpsc::Receiver<()>,
    /// Dropping it ends the watch.
    _watcher: Option<notify::RecommendedWatcher>,
}

impl ChangeWatcher {
    /// Watches a directory. If the system does not support it, only the poll remains, and a warning is logged.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let (sender, events) = mpsc::channel(1);
        let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
            // Reading the files causes access events too. They would trigger endless listings.
            if event.map_or(true, |event| !event.kind.is_access() || is_write(&event)) {
                // If the channel is full, a listing is due already.
                let _ = sender.try_send(());
            }
        })
        .and_then(|mut watcher| watcher.watch(directory, RecursiveMode::NonRecursive).map(|()| watcher));
        if let Err(error) = &watcher {
            tracing::warn!(directory = %directory.display(), %error, "the configuration directory cannot be watched; it is polled instead");
        }
        Self { events, _watcher: watcher.ok() }
    }

    /// Returns when the directory may have changed and its burst of changes is over, or when the poll is due.
    pub async fn changed(&mut self) {
        let first = tokio::time::timeout(POLL_INTERVAL, self.events.recv()).await;
        match first {
            Ok(Some(())) => self.debounce().await,
            // The channel is closed without a watcher. Then only the poll remains.
            Ok(None) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(_poll) => {}
        }
    }

    async fn debounce(&mut self) {
        let settled = async { while let Ok(Some(())) = tokio::time::timeout(DEBOUNCE, self.events.recv()).await {} };
        // A directory that changes all the time is listed anyway.
        let _ = tokio::time::timeout(MAX_DEBOUNCE, settled).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_swapped_data_link_is_detected_as_new_content() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for (version, text) in [("..1", "one"), ("..2", "two")] {
            std::fs::create_dir(at(version)).unwrap();
            std::fs::write(at(version).join("a.yaml"), text).unwrap();
        }
        std::os::unix::fs::symlink("..1", at("..data")).unwrap();
        std::os::unix::fs::symlink("..data/a.yaml", at("a.yaml")).unwrap();
        std::fs::write(at("note.txt"), "not ours").unwrap();
        let (mut watcher, mut reader) = (ChangeWatcher::new(directory.path()), Reader::default());
        // So much later, the first version counts as settled.
        let mut list = |directory| reader.list(directory, SystemTime::now() + 2 * SETTLE_TIME);
        assert_eq!(list(directory.path()).unwrap(), Listing::from([("a.yaml".into(), Ok("one".into()))]));
        std::os::unix::fs::symlink("..2", at("..tmp")).unwrap();
        std::fs::rename(at("..tmp"), at("..data")).unwrap();
        tokio::time::timeout(Duration::from_secs(2), watcher.changed()).await.expect("an event, not the poll");
        assert_eq!(list(directory.path()).unwrap(), Listing::from([("a.yaml".into(), Ok("two".into()))]));
    }

    #[test]
    fn a_file_is_read_again_until_it_has_settled() {
        let (directory, mut reader) = (tempfile::tempdir().unwrap(), Reader::default());
        let written = SystemTime::now();
        std::fs::write(directory.path().join("a.yaml"), "one").unwrap();
        for (now, is_kept) in [(written, false), (SystemTime::now() + 2 * SETTLE_TIME, true)] {
            let mut text = || reader.list(directory.path(), now).unwrap().remove("a.yaml").unwrap().unwrap();
            assert_eq!(Arc::ptr_eq(&text(), &text()), is_kept);
        }
    }
}
