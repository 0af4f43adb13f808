//! The file of a report: a compressed tar archive that only its owner can read. Nothing gets into it unredacted.

use std::{
    fs::File,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use anyhow::{Context, Result};
use flate2::{Compression, write::GzEncoder};
use serde_json::Value;

use super::redact::Redactor;

const PRIVATE: u32 = 0o600;

/// The content of a file.
pub enum Content {
    Json(Value),
    Text(String),
}

/// Names of files, each with its content or the reason why there is none.
pub type Files = Vec<(String, Result<Content>)>;

/// An archive that is being written.
pub struct Archive {
    path: PathBuf,
    /// The directory into which it unpacks.
    root: String,
    tar: tar::Builder<GzEncoder<File>>,
    redactor: Redactor,
}

impl Archive {
    pub fn create(path: &Path, root: String) -> Result<Self> {
        let file = isthmus_base::disk::create_private(path);
        let file = file.with_context(|| format!("cannot create {} (name another file with --file)", path.display()))?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::fast()));
        Ok(Self { path: path.to_owned(), root, tar, redactor: Redactor::new()? })
    }

    /// Adds files to a directory. Returns a line for each that has no content.
    pub fn add(&mut self, directory: &[&str], files: Files) -> Result<Vec<String>> {
        let mut failures = vec![];
        for (name, content) in files {
            let parts: Vec<_> = directory.iter().copied().chain([name.as_str()]).map(file_name).collect();
            let name = parts.join("/");
            match content {
                Ok(content) => self.append(&name, content).with_context(|| incomplete(&self.path))?,
                Err(error) => failures.push(format!("{name}: {error:#}")),
            }
        }
        Ok(failures)
    }

    fn append(&mut self, name: &str, content: Content) -> Result<()> {
        let text = match content {
            Content::Text(text) => self.redactor.text(&text),
            Content::Json(mut value) => {
                self.redactor.json(&mut value);
                format!("{value:#}\n")
            }
        };
        let mut header = tar::Header::new_gnu();
        // Without a type, some readers take a long name whose first 100 bytes end with a slash for a directory.
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(text.len() as u64);
        header.set_mode(PRIVATE);
        header.set_mtime(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        Ok(self.tar.append_data(&mut header, format!("{}/{name}", self.root), text.as_bytes())?)
    }

    pub fn finish(self) -> Result<()> {
        self.tar.into_inner().and_then(GzEncoder::finish).map(drop).with_context(|| incomplete(&self.path))
    }
}

fn incomplete(path: &Path) -> String {
    format!("{} is incomplete, because it cannot be written", path.display())
}

/// Makes one part of a path from a name that others chose, such as that of a context.
fn file_name(name: &str) -> String {
    name.trim_start_matches('.').replace(|c: char| !c.is_alphanumeric() && !"-.".contains(c), "_")
}
