//! Reads and watches the directory of objects.
//!
//! The *folders* are watched, not their files: editors replace files, and a ConfigMap volume swaps its `..data` link. An
//! event only triggers a new listing. A slow poll finds changes without an event.

use std::{
    collections::{BTreeMap, HashMap},
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use notify::{RecursiveMode, Watcher};
use tokio::sync::mpsc;

use super::{
    last_valid::{Content, Listing, Unreadable},
    search,
};

/// How often a listing is begun again because a ConfigMap volume has changed meanwhile.
const MAX_REPEATS: usize = 3;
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

/// A file as it was read last.
struct KnownFile {
    /// `None`: it had not settled.
    stamp: Option<Stamp>,
    content: Content,
}

/// Lists a directory, and reads only the files that may have changed.
#[derive(Default)]
pub struct Reader {
    known: HashMap<String, KnownFile>,
    skipped: BTreeMap<String, String>,
    /// Dropping it ends the watch.
    watcher: Option<notify::RecommendedWatcher>,
}

impl Reader {
    /// Watches a directory, and from each listing on the folders in it. If the system does not support that, only the poll
    /// remains, and a warning is logged.
    pub fn watch(&mut self, directory: &Path) -> ChangeWatcher {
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
        self.watcher = watcher.ok();
        ChangeWatcher { events, _watcher: None }
    }

    /// Returns the files that [`search`] finds. A folder that cannot be listed is among them, with a slash after its name.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed.
    pub fn list(&mut self, directory: &Path, now: SystemTime) -> io::Result<Listing> {
        // Kubernetes deletes the old content of a volume after the swap, so a listing across a swap may lack files.
        let version = || std::fs::read_link(directory.join("..data")).ok();
        for _ in 0..MAX_REPEATS {
            let before = version();
            let listing = self.list_once(directory, now)?;
            if version() == before {
                return Ok(listing);
            }
        }
        Err(io::Error::other("it changes all the time"))
    }

    /// Returns what the last listing has left out, each with the reason.
    #[must_use]
    pub fn skipped(&self) -> &BTreeMap<String, String> {
        &self.skipped
    }

    fn list_once(&mut self, directory: &Path, now: SystemTime) -> io::Result<Listing> {
        let found = search::search(directory, |folder| {
            // A folder that cannot be watched is still polled.
            let _ = self.watcher.as_mut().map(|watcher| watcher.watch(folder, RecursiveMode::NonRecursive));
        })?;
        let name = |path: &Path| path.to_string_lossy().into_owned();
        self.skipped = found.skipped.into_iter().map(|(path, reason)| (name(&path), reason)).collect();
        let unlisted = found.unlisted.into_iter();
        let mut listing: Listing = unlisted
            .map(|(path, reason)| (name(&path) + "/", Err(Unreadable { reason, partial_text: None })))
            .collect();
        let mut previous = std::mem::take(&mut self.known);
        for path in found.files {
            let name = name(&path);
            let content = match read(&directory.join(&path), previous.remove(&name)) {
                Ok((stamp, content)) => {
                    let stamp = is_settled(stamp, now).then_some(stamp);
                    self.known.insert(name.clone(), KnownFile { stamp, content: content.clone() });
                    content
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let Some(reason) = search::why_missing(&directory.join(&path)) else { continue };
                    Err(Unreadable { reason, partial_text: None })
                }
                Err(error) => {
                    let reason = format!("it cannot be read: {error}; make it readable with `chmod a+r`, or remove it");
                    Err(Unreadable { reason, partial_text: None })
                }
            };
            if content.as_ref().is_ok_and(|text| search::is_other_json(&path, text)) {
                self.skipped.insert(name, search::OTHER_JSON.into());
            } else {
                listing.insert(name, content);
            }
        }
        Ok(listing)
    }
}

fn is_settled((.., seconds, _): Stamp, now: SystemTime) -> bool {
    let settled = now.duration_since(UNIX_EPOCH + SETTLE_TIME).unwrap_or_default();
    u64::try_from(seconds).is_ok_and(|changed| changed < settled.as_secs())
}

/// Returns the content of a file, which is the known one while its stamp is the same.
fn read(path: &Path, known: Option<KnownFile>) -> io::Result<(Stamp, Content)> {
    // NFS renews the attributes of a file when it is opened.
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    let stamp = (metadata.dev(), metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec());
    if let Some(known) = known.as_ref().filter(|known| known.stamp == Some(stamp)) {
        return Ok((stamp, known.content.clone()));
    }
    let content = search::read(&file)?.map(Arc::from);
    // An equal text stays the same allocation, so that later listings are compared by pointer.
    let equal = known.map(|known| known.content).filter(|known| *known == content);
    Ok((stamp, equal.unwrap_or(content)))
}

fn is_write(event: &notify::Event) -> bool {
    use notify::event::{AccessKind, AccessMode, EventKind};
    event.kind == EventKind::Access(AccessKind::Close(AccessMode::Write))
}

/// Reports when the directory may have changed.
pub struct ChangeWatcher {
    events: mpsc::Receiver<()>,
    /// Keeps the watch alive if no [`Reader`] does.
    _watcher: Option<notify::RecommendedWatcher>,
}

impl ChangeWatcher {
    /// Watches a directory, but not the folders in it. [`Reader::watch`] watches both.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let mut reader = Reader::default();
        let events = reader.watch(directory).events;
        Self { events, _watcher: reader.watcher }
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
        let mut reader = Reader::default();
        let mut watcher = reader.watch(directory.path());
        // So much later, the first version counts as settled.
        let mut list = |directory| reader.list(directory, SystemTime::now() + 2 * SETTLE_TIME);
        assert_eq!(list(directory.path()).unwrap(), Listing::from([("a.yaml".into(), Ok("one".into()))]));
        std::os::unix::fs::symlink("..2", at("..tmp")).unwrap();
        std::fs::rename(at("..tmp"), at("..data")).unwrap();
        tokio::time::timeout(Duration::from_secs(2), watcher.changed()).await.expect("an event, not the poll");
        assert_eq!(list(directory.path()).unwrap(), Listing::from([("a.yaml".into(), Ok("two".into()))]));
    }

    #[tokio::test]
    async fn json_and_folders_are_read_and_watched_and_other_files_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text| std::fs::write(directory.path().join(name), text).unwrap();
        std::fs::create_dir(directory.path().join("team")).unwrap();
        write("deny.json", r#"{"apiVersion": "v1"}"#);
        write("package.json", "{}");
        write("deny.yaml.txt", "");
        let mut reader = Reader::default();
        let mut watcher = reader.watch(directory.path());
        reader.list(directory.path(), SystemTime::now()).unwrap();
        write("team/deny.yaml", "");
        tokio::time::timeout(Duration::from_secs(2), watcher.changed()).await.expect("an event, not the poll");
        let listing = reader.list(directory.path(), SystemTime::now()).unwrap();
        assert_eq!(listing.keys().collect::<Vec<_>>(), ["deny.json", "team/deny.yaml"]);
        assert_eq!(reader.skipped().keys().collect::<Vec<_>>(), ["deny.yaml.txt", "package.json"]);
    }

    #[test]
    fn a_file_is_read_again_until_it_has_settled() {
        let (directory, mut reader) = (tempfile::tempdir().unwrap(), Reader::default());
        let written = SystemTime::now();
        std::fs::write(directory.path().join("a.yaml"), "one").unwrap();
        let first = reader.list(directory.path(), written).unwrap().remove("a.yaml").unwrap().unwrap();
        for (now, is_settled) in [(written, false), (SystemTime::now() + 2 * SETTLE_TIME, true)] {
            let text = reader.list(directory.path(), now).unwrap().remove("a.yaml").unwrap().unwrap();
            assert!(Arc::ptr_eq(&text, &first));
            assert_eq!(reader.known["a.yaml"].stamp.is_some(), is_settled);
        }
    }

    #[test]
    fn a_link_to_nothing_is_unreadable_and_not_removed() {
        let directory = tempfile::tempdir().unwrap();
        for (target, link) in [("unmounted/a.yaml", "a.yaml"), ("unmounted", "team"), ("ring", "ring")] {
            std::os::unix::fs::symlink(target, directory.path().join(link)).unwrap();
        }
        let listing = Reader::default().list(directory.path(), SystemTime::now()).unwrap();
        assert_eq!(listing.keys().collect::<Vec<_>>(), ["a.yaml", "ring/", "team/"]);
        assert!(listing.into_values().all(|content| content.unwrap_err().partial_text.is_none()));
    }
}
