//! Reads the files and folders that a command is given.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use isthmus_config::{analysis::InputFile, resource::decode};

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// The largest file. What `kubectl get` writes of a large cluster has tens of megabytes.
const MAX_BYTES: u64 = 128 << 20;

/// Reads files, folders with all folders in them, and `-` for standard input. Each file is read once.
///
/// # Errors
/// Fails if a path does not exist, or if a folder cannot be listed.
pub fn read(paths: &[PathBuf]) -> Result<Vec<InputFile>> {
    let mut search = Search::default();
    for path in paths {
        if path == Path::new("-") {
            search.files.push(InputFile { name: "stdin".into(), text: text(Ok(std::io::stdin())), is_found: false });
        } else {
            let found = path.metadata().map_err(Into::into).and_then(|_| search.add(path, false));
            found.with_context(|| format!("cannot read {}", path.display()))?;
        }
    }
    Ok(search.files)
}

#[derive(Default)]
struct Search {
    files: Vec<InputFile>,
    /// Links may lead to a file twice, or in a circle.
    seen: BTreeSet<PathBuf>,
}

impl Search {
    fn add(&mut self, path: &Path, is_found: bool) -> Result<()> {
        if !self.seen.insert(path.canonicalize().unwrap_or_else(|_| path.into())) {
            return Ok(());
        }
        if !path.is_dir() {
            let name = path.strip_prefix(".").unwrap_or(path).display().to_string();
            let text = text(File::open(path));
            // Folders have much other JSON, some of it with comments.
            let is_other =
                has_extension(path, "json") && !text.as_ref().is_ok_and(|text| text.contains("\"apiVersion\""));
            self.files.extend((!is_found || !is_other).then_some(InputFile { name, text, is_found }));
            return Ok(());
        }
        let entries = path.read_dir().with_context(|| format!("cannot list {}", path.display()))?;
        let entries = entries.map(|entry| Ok(entry?.path())).collect::<Result<BTreeSet<_>>>()?;
        entries.iter().filter(|entry| is_wanted(entry)).try_for_each(|entry| self.add(entry, true))
    }
}

fn is_wanted(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_document = || path.is_file() && EXTENSIONS.iter().any(|extension| has_extension(path, extension));
    !name.starts_with('.') && name != "node_modules" && (path.is_dir() || is_document())
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted))
}

fn text(source: std::io::Result<impl Read>) -> Result<String, String> {
    let mut bytes = vec![];
    match source.and_then(|source| source.take(MAX_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > MAX_BYTES => {
            Err(format!("the file has more than {} MiB; split it", MAX_BYTES >> 20))
        }
        Ok(_) => decode(bytes).map_err(|error| error.reason),
        Err(error) => Err(format!("the file cannot be read: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_searched_and_each_file_is_read_once() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["a.yaml", "b/c.YML", "b/d.json", "e.txt", "f.txt", ".git/g.yaml"] {
            std::fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            std::fs::write(at(name), "{\"apiVersion\": \"v1\"}").unwrap();
        }
        std::fs::write(at("tsconfig.json"), "{ // a comment\n}").unwrap();
        std::os::unix::fs::symlink("..", at("b/circle")).unwrap();
        let names: Vec<PathBuf> =
            read(&["", "a.yaml", "e.txt"].map(at)).unwrap().iter().map(|file| (&file.name).into()).collect();
        assert_eq!(names, ["a.yaml", "b/c.YML", "b/d.json", "e.txt"].map(at));
        assert!(read(&[at("missing")]).unwrap_err().to_string().starts_with("cannot read "));
    }
}
