//! A simulated disk that loses unsynced data when the power is cut, and leaves torn writes.
//!
//! redb uses it like a file. Of the writes since the last sync, each sector of 512 bytes may or may not survive a power
//! cut, as with a disk that has a write cache. After a cut, old handles fail for good, as after the end of a process.
//! Newly opened files have the surviving content.

use std::{collections::BTreeMap, fmt, io, sync::Arc};

use parking_lot::Mutex;
use redb::StorageBackend;

/// The size that is written completely or not at all, in bytes.
const SECTOR: usize = 512;

/// A write that is not synced yet.
enum Write {
    Length(usize),
    Bytes(usize, Vec<u8>),
}

#[derive(Default)]
struct File {
    /// The content that survives a power cut.
    durable: Vec<u8>,
    /// The content that the running process reads.
    cache: Vec<u8>,
    unsynced: Vec<Write>,
}

#[derive(Default)]
struct Inner {
    files: BTreeMap<&'static str, File>,
    /// Counts power cuts. Handles of an earlier boot fail.
    boot: u64,
    /// The number of syncs until the power is cut during one.
    cut_after_syncs: Option<u32>,
    seed: u64,
}

/// The disk of a member. Clones share it.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<Inner>>);

/// The content of all files at one time.
pub struct Copy(BTreeMap<&'static str, Vec<u8>>);

/// An open file, valid until the next power cut.
pub struct Handle {
    disk: Disk,
    name: &'static str,
    boot: u64,
}

impl Disk {
    /// Creates an empty disk. `seed` decides which sectors a power cut loses.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner { seed, ..Inner::default() })))
    }

    /// Opens a file, or creates it.
    pub fn open(&self, name: &'static str) -> Handle {
        let mut inner = self.0.lock();
        inner.files.entry(name).or_default();
        Handle { disk: self.clone(), name, boot: inner.boot }
    }

    /// Returns the number of power cuts so far.
    pub fn boot(&self) -> u64 {
        self.0.lock().boot
    }

    /// Cuts the power now.
    pub fn cut(&self) {
        self.0.lock().cut();
    }

    /// Cuts the power during a sync, after `syncs` others.
    pub fn cut_after(&self, syncs: u32) {
        self.0.lock().cut_after_syncs = Some(syncs);
    }

    /// Returns a copy of everything that a power cut would not lose.
    pub fn copy(&self) -> Copy {
        Copy(self.0.lock().files.iter().map(|(name, file)| (*name, file.durable.clone())).collect())
    }

    /// Cuts the power and replaces all files by those of a copy.
    pub fn restore(&self, Copy(files): &Copy) {
        let mut inner = self.0.lock();
        inner.cut();
        let file = |content: &Vec<u8>| File { durable: content.clone(), cache: content.clone(), unsynced: vec![] };
        inner.files = files.iter().map(|(name, content)| (*name, file(content))).collect();
    }

    /// Cuts the power and deletes all files.
    pub fn wipe(&self) {
        let mut inner = self.0.lock();
        inner.cut();
        inner.files.clear();
    }
}

impl Inner {
    fn cut(&mut self) {
        self.boot += 1;
        self.cut_after_syncs = None;
        for file in self.files.values_mut() {
            for (at, write) in std::mem::take(&mut file.unsynced).into_iter().enumerate() {
                let mut rng = fastrand::Rng::with_seed(self.seed ^ self.boot << 32 ^ at as u64);
                match write {
                    Write::Length(length) => file.durable.resize(length, 0),
                    Write::Bytes(offset, bytes) => write_torn(&mut file.durable, offset, &bytes, &mut rng),
                }
            }
            file.cache.clone_from(&file.durable);
        }
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        if let Some(left) = self.cut_after_syncs {
            if left == 0 {
                self.cut();
                return Err(io::Error::other("the power is cut"));
            }
            self.cut_after_syncs = Some(left - 1);
        }
        let Some(file) = self.files.get_mut(name) else { return Ok(()) };
        for write in std::mem::take(&mut file.unsynced) {
            match write {
                Write::Length(length) => file.durable.resize(length, 0),
                Write::Bytes(offset, bytes) => write_at(&mut file.durable, offset, &bytes),
            }
        }
        Ok(())
    }
}

/// Writes all, some or none of the sectors.
fn write_torn(durable: &mut Vec<u8>, offset: usize, bytes: &[u8], rng: &mut fastrand::Rng) {
    let whole = rng.u8(..3);
    for (at, sector) in bytes.chunks(SECTOR).enumerate() {
        if whole == 0 || whole == 1 && rng.bool() {
            write_at(durable, offset + at * SECTOR, sector);
        }
    }
}

fn write_at(bytes: &mut Vec<u8>, offset: usize, written: &[u8]) {
    let end = offset + written.len();
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[offset..end].copy_from_slice(written);
}

impl Handle {
    fn with<T>(&self, act: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
        let mut inner = self.disk.0.lock();
        if inner.boot != self.boot {
            return Err(io::Error::other("the power is cut"));
        }
        act(inner.files.get_mut(self.name).ok_or_else(|| io::Error::other("the file is gone"))?)
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of boot {}", self.name, self.boot)
    }
}

impl StorageBackend for Handle {
    fn len(&self) -> io::Result<u64> {
        self.with(|file| Ok(file.cache.len() as u64))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.with(|file| {
            let from = offset as usize;
            let bytes = file.cache.get(from..from + out.len());
            out.copy_from_slice(bytes.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
            Ok(())
        })
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.with(|file| {
            file.cache.resize(length as usize, 0);
            file.unsynced.push(Write::Length(length as usize));
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.with(|_| Ok(()))?;
        self.disk.0.lock().sync(self.name)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.with(|file| {
            write_at(&mut file.cache, offset as usize, data);
            file.unsynced.push(Write::Bytes(offset as usize, data.to_vec()));
            Ok(())
        })
    }
}
