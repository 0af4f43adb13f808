//! Reads the files and folders that a command is given, by the rules and with the limits of control.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use isthmus_config::{analysis::InputFile, resource::decode, search};
use isthmus_output::stderr;

/// The most bytes of standard input, which control never reads. What `kubectl get` writes of a large cluster has tens of
/// megabytes.
const MAX_INPUT_BYTES: u64 = 128 << 20;
/// The most skipped entries that are named.
const MAX_NAMED: usize = 20;

/// Reads files, folders with all folders in them, and `-` for standard input. Each file is read once. What is skipped in
/// a folder is named on standard error.
///
/// # Errors
/// Fails if a path does not exist, or if a folder cannot be listed.
pub fn read(paths: &[PathBuf]) -> Result<Vec<InputFile>> {
    let mut inputs = Inputs::default();
    for path in paths {
        inputs.add(path).with_context(|| format!("cannot read {}", path.display()))?;
    }
    inputs.notes().iter().for_each(stderr::write_line);
    Ok(inputs.files)
}

#[derive(Default)]
struct Inputs {
    files: Vec<InputFile>,
    /// Several arguments may lead to one file.
    seen: BTreeSet<PathBuf>,
    skipped: Vec<(PathBuf, String)>,
}

impl Inputs {
    fn add(&mut self, path: &Path) -> Result<()> {
        if path == Path::new("-") {
            self.files.push(InputFile { name: "stdin".into(), text: standard_input(), is_found: false });
        } else if path.metadata()?.is_dir() {
            let mut found = search::search(path, |_| {})?;
            found.files.sort();
            found.files.iter().for_each(|file| self.add_file(&path.join(file), true));
            self.skipped.extend(found.skipped.into_iter().map(|(entry, reason)| (path.join(entry), reason)));
            for (folder, reason) in found.unlisted {
                self.files.push(InputFile { name: name(&path.join(folder)), text: Err(reason), is_found: true });
            }
        } else {
            self.add_file(path, false);
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, is_found: bool) {
        if !self.seen.insert(canonical(path)) {
            return;
        }
        let text = match File::open(path).and_then(|file| search::read(&file)) {
            Ok(text) => text.map_err(|error| error.reason),
            Err(error) => Err(format!("the file cannot be read: {error}")),
        };
        if is_found && text.as_ref().is_ok_and(|text| search::is_other_json(path, text)) {
            self.seen.remove(&canonical(path));
            self.skipped.push((path.into(), search::OTHER_JSON.into()));
        } else {
            self.files.push(InputFile { name: name(path), text, is_found });
        }
    }

    /// Returns the lines that name the skipped entries. Those that look most like configuration come first.
    fn notes(&self) -> Vec<String> {
        let mut skipped: Vec<_> =
            self.skipped.iter().filter(|(path, _)| !self.seen.contains(&canonical(path))).collect();
        skipped.sort_by_key(|(path, _)| ![".yaml", ".yml", ".json"].iter().any(|part| name(path).contains(part)));
        let named =
            skipped.iter().take(MAX_NAMED).map(|(path, reason)| format!("{} is not read: {reason}", name(path)));
        let more = skipped.len().saturating_sub(MAX_NAMED);
        named.chain((more > 0).then(|| format!("{more} more files are not read"))).collect()
    }
}

fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.into())
}

fn name(path: &Path) -> String {
    path.strip_prefix(".").unwrap_or(path).display().to_string()
}

fn standard_input() -> Result<String, String> {
    let mut bytes = vec![];
    match std::io::stdin().take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes) {
        Ok(length) if length as u64 > MAX_INPUT_BYTES => {
            Err(format!("the input has more than {} MiB; split it", MAX_INPUT_BYTES >> 20))
        }
        Ok(_) => decode(bytes).map_err(|error| error.reason),
        Err(error) => Err(format!("the input cannot be read: {error}")),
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

    #[test]
    fn a_file_that_control_would_not_read_is_refused_or_named() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("large.yaml"), "#".repeat(5 << 20)).unwrap();
        std::fs::write(folder.path().join("deny.yaml.txt"), "").unwrap();
        let mut inputs = Inputs::default();
        inputs.add(folder.path()).unwrap();
        assert_eq!(inputs.files[0].text, Err("the file has more than 4 MiB; split it".into()));
        assert!(
            inputs.notes()[0].ends_with("deny.yaml.txt is not read: its name does not end with .yaml, .yml or .json")
        );
    }
}
