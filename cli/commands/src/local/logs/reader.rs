//! Reads the lines of a log that grows, is rotated or is replaced, in bounded memory.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom},
    os::unix::fs::{FileExt, MetadataExt},
    path::Path,
};

/// A longer line is returned in parts.
const MAX_LINE_BYTES: u64 = 1 << 20;
const BLOCK_BYTES: u64 = 64 << 10;
/// A line that has not grown in so many reads is returned unfinished. It may be the last line of an ended program.
const MAX_IDLE_READS: u8 = 10;

pub(super) struct LogReader {
    file: BufReader<File>,
    position: u64,
    /// Reading pauses here, so that a busy log does not hide the others.
    end: u64,
    line: Vec<u8>,
    idle_reads: u8,
}

impl LogReader {
    pub(super) fn open(path: &Path, tail: Option<usize>) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let end = file.metadata()?.len();
        let position = tail.map_or(Ok(0), |lines| start_of_tail(&file, end, lines))?;
        file.seek(SeekFrom::Start(position))?;
        Ok(Self { file: BufReader::new(file), position, end, line: vec![], idle_reads: 0 })
    }

    /// Takes note of what was written meanwhile.
    pub(super) fn refresh(&mut self, path: &Path) -> io::Result<()> {
        // The log of a sidecar is deleted with its workload.
        let Ok(now) = fs::metadata(path) else { return Ok(()) };
        self.end = now.len();
        if now.len() < self.position || now.ino() != self.file.get_ref().metadata()?.ino() {
            *self = Self::open(path, None)?;
        }
        Ok(())
    }

    /// Returns the next line. An unfinished line is kept back for a while if the caller `follows` the log.
    pub(super) fn next_line(&mut self, follows: bool) -> io::Result<Option<String>> {
        let room = MAX_LINE_BYTES - self.line.len() as u64;
        let limit = room.min(self.end.saturating_sub(self.position));
        let length = (&mut self.file).take(limit).read_until(b'\n', &mut self.line)? as u64;
        self.position += length;
        self.idle_reads = if length == 0 { self.idle_reads.saturating_add(1) } else { 0 };
        let is_finished = self.line.ends_with(b"\n") || length == room || self.idle_reads >= MAX_IDLE_READS;
        if self.line.is_empty() || follows && !is_finished {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.line);
        Ok(Some(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).into()))
    }
}

fn start_of_tail(file: &File, length: u64, mut lines: usize) -> io::Result<u64> {
    if lines == 0 {
        return Ok(length);
    }
    // A line feed at the very end begins no further line.
    let mut end = length.saturating_sub(1);
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        let mut block = vec![0; (end - start) as usize];
        file.read_exact_at(&mut block, start)?;
        for (offset, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            lines -= 1;
            if lines == 0 {
                return Ok(start + offset as u64 + 1);
            }
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(reader: &mut LogReader, follows: bool) -> String {
        std::iter::from_fn(|| reader.next_line(follows).unwrap()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_tail_counts_an_unfinished_line_and_crosses_blocks() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let long = "b".repeat(100_000);
        for ending in ["", "\n"] {
            fs::write(&log, format!("a\n{long}\nc{ending}")).unwrap();
            let tail = |count| lines(&mut LogReader::open(log.path(), Some(count)).unwrap(), false).replace(&long, "b");
            assert_eq!([0, 1, 2, 9].map(tail), ["", "c", "b c", "a b c"]);
        }
    }

    #[test]
    fn a_follower_gets_a_last_line_that_is_never_finished() {
        let log = tempfile::NamedTempFile::new().unwrap();
        fs::write(&log, "last words").unwrap();
        let mut reader = LogReader::open(log.path(), None).unwrap();
        assert_eq!(String::from_iter((0..3 * MAX_IDLE_READS).map(|_| lines(&mut reader, true))), "last words");
    }

    #[test]
    fn a_follower_gets_whole_lines_also_after_a_rotation() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut reader = LogReader::open(log.path(), None).unwrap();
        for (content, expected) in [("one\ntw", "one"), ("one\ntwo\n", "two"), ("new\n", "new")] {
            fs::write(&log, content).unwrap();
            reader.refresh(log.path()).unwrap();
            assert_eq!(lines(&mut reader, true), expected);
        }
    }
}
