//! Reads the files of a mesh, and ties mistakes to their lines.

use std::{fs::File, io::Read, path::Path};

use anyhow::{Context, Result, ensure};
use serde_saphyr::Spanned;

const MAX_FILE_BYTES: u64 = 1 << 20;
/// A message keeps this many characters at either end, so that a huge value in it does not hide the reason.
const MESSAGE_END: usize = 200;

pub(super) struct Mistake {
    pub(super) line: u64,
    pub(super) reason: anyhow::Error,
}

impl Mistake {
    pub(super) fn in_file(self, path: &Path) -> anyhow::Error {
        let mut reason = format!("{:#}", self.reason);
        if let Some((start, _)) = reason.char_indices().nth(MESSAGE_END)
            && let Some((end, _)) = reason.char_indices().nth_back(MESSAGE_END)
            && start < end
        {
            reason.replace_range(start..end, "…");
        }
        anyhow::anyhow!("{}:{}: {reason}", path.display(), self.line)
    }
}

/// Uses a value of the file, and gives an error the line of that value.
pub(super) fn at<T, U>(value: &Spanned<T>, check: impl FnOnce(&T) -> Result<U>) -> Result<U, Mistake> {
    check(&value.value).map_err(|reason| Mistake { line: value.referenced.line(), reason })
}

/// As [`at`], for a value that may be left out.
pub(super) fn at_given<T, U>(
    value: &Option<Spanned<T>>,
    check: impl FnOnce(&T) -> Result<U>,
) -> Result<Option<U>, Mistake> {
    value.as_ref().map(|value| at(value, check)).transpose()
}

pub(super) fn read_text(path: &Path) -> Result<String> {
    let mut bytes = vec![];
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    let length = read.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(length as u64 <= MAX_FILE_BYTES, "{} is larger than 1 MiB", path.display());
    // UTF-16 without a byte order mark can be valid UTF-8 with many zeros.
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.with_context(|| format!("{} is not text in UTF-8; save it in that encoding", path.display()))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}
