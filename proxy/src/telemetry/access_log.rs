//! Writes an access log file in a thread of its own, so requests never wait for the disk. If the disk is full or too slow,
//! lines are lost. This is logged once, and their number at the end.

use std::{
    fs::OpenOptions,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use isthmus_mesh::telemetry::provider::{STDERR, STDOUT};

use super::queue::Receiver;

/// The least time between two writes. Waking the thread for each line would cost more than the line.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Starts the thread. It opens the file anew whenever `rotations` has changed.
pub(super) fn spawn(path: String, queue: Receiver, rotations: Arc<AtomicU64>) {
    let thread = std::thread::Builder::new().name("access-log".into());
    if let Err(error) = thread.spawn(move || write_lines(queue, Output { path, to: None }, &rotations)) {
        tracing::warn!(%error, "the thread of an access log cannot be started; its lines are dropped");
    }
}

pub(super) fn open(path: &str) -> io::Result<Box<dyn Write>> {
    Ok(match path {
        STDOUT => Box::new(io::stdout()),
        // Without the lock of standard error, which the log of the process needs.
        STDERR => Box::new(std::fs::File::from(std::os::fd::AsFd::as_fd(&io::stderr()).try_clone_to_owned()?)),
        // Paths may have tokens, which other users must not read.
        _ => Box::new(OpenOptions::new().create(true).append(true).mode(0o600).open(path)?),
    })
}

/// A file that is opened by the first write that can.
struct Output {
    path: String,
    to: Option<Box<dyn Write>>,
}

impl Output {
    /// Opens the file anew. If that fails, the old one is written on.
    fn reopen(&mut self) {
        match open(&self.path) {
            Ok(to) => self.to = Some(to),
            Err(error) => tracing::warn!(%error, path = self.path, "the access log cannot be opened"),
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.to {
            Some(to) => to.write(bytes),
            None => self.to.insert(open(&self.path)?).write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.as_mut().map_or(Ok(()), Write::flush)
    }
}

fn write_lines(mut queue: Receiver, mut output: Output, rotations: &AtomicU64) {
    let (mut file, mut rotation) = (FileState::default(), rotations.load(Ordering::Relaxed));
    output.reopen();
    while queue.woken.blocking_recv().is_some() {
        let (batch, latest) = (queue.take(), rotations.load(Ordering::Relaxed));
        if std::mem::replace(&mut rotation, latest) != latest {
            output.reopen();
            file.has_partial_line = false;
        }
        if batch.entries > 0 {
            file.write(&mut output, &batch.bytes, batch.entries);
        }
        let lost = queue.finish(file.lost);
        if lost > 0 {
            tracing::warn!(lost, path = output.path, "access log lines were dropped: the disk is too slow");
        }
        drop(batch);
        std::thread::sleep(WRITE_INTERVAL);
    }
}

/// The state of the file after the last write.
#[derive(Default)]
struct FileState {
    /// Lines lost since the first failed write.
    lost: u64,
    /// True if a write failed in the middle of a line.
    has_partial_line: bool,
}

impl FileState {
    fn write(&mut self, out: &mut impl Write, batch: &[u8], lines: u64) {
        let end_of_line: &[u8] = if self.has_partial_line { b"\n" } else { b"" };
        let written = write_all(out, end_of_line).and_then(|()| {
            self.has_partial_line = false;
            write_all(out, batch)
        });
        match written {
            Ok(()) if self.lost > 0 => {
                let lost = std::mem::take(&mut self.lost);
                tracing::info!(lost, "the access log can be written again; lines were lost");
            }
            Ok(()) => {}
            Err((error, some)) => {
                self.has_partial_line |= some;
                if self.lost == 0 {
                    tracing::warn!(%error, "the access log cannot be written; lines are dropped until it can");
                }
                self.lost += lines;
            }
        }
    }
}

/// Writes all bytes. An error comes with true if some of them were written.
fn write_all(out: &mut impl Write, bytes: &[u8]) -> Result<(), (io::Error, bool)> {
    let mut rest = bytes;
    while !rest.is_empty() {
        match out.write(rest) {
            Ok(0) => return Err((io::ErrorKind::WriteZero.into(), rest.len() < bytes.len())),
            Ok(written) => rest = rest.get(written..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err((error, rest.len() < bytes.len())),
        }
    }
    out.flush().map_err(|error| (error, false))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// A disk with limited room, in bytes.
    struct Disk {
        room: usize,
        content: Vec<u8>,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let fits = bytes.len().min(self.room);
            if fits == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.room -= fits;
            self.content.extend_from_slice(&bytes[..fits]);
            Ok(fits)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_full_disk_drops_and_counts_whole_lines_and_logging_resumes_when_there_is_room() {
        let (mut disk, mut file) = (Disk { room: 10, content: vec![] }, FileState::default());
        file.write(&mut disk, b"first\n", 1);
        for _ in 0..3 {
            file.write(&mut disk, b"lost line\n", 1);
        }
        assert_eq!((file.lost, file.has_partial_line), (3, true));
        disk.room = 100;
        file.write(&mut disk, b"last\n", 1);
        assert_eq!((file.lost, file.has_partial_line), (0, false));
        let content = String::from_utf8(disk.content).unwrap();
        assert_eq!(content.lines().collect::<Vec<_>>(), ["first", "lost", "last"], "the partial line stands alone");
    }

    #[test]
    fn a_rotated_file_is_opened_anew_and_only_its_owner_can_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let (path, old) = (dir.path().join("access.log"), dir.path().join("access.log.1"));
        let mut output = Output { path: path.display().to_string(), to: None };
        output.write_all(b"first\n").unwrap();
        std::fs::rename(&path, &old).unwrap();
        output.write_all(b"second\n").unwrap();
        output.reopen();
        output.write_all(b"third\n").unwrap();
        assert_eq!([&old, &path].map(|path| std::fs::read_to_string(path).unwrap()), ["first\nsecond\n", "third\n"]);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
