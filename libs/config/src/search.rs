//! Which files of a directory are configuration, and how they are read. Control and the commands share these rules.
//!
//! Each entry of the directory is either found or skipped with a reason, so that no file is ignored in silence.

use std::{
    collections::{HashMap, VecDeque},
    fs::{File, Metadata},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::resource::{cost::MAX_FILE_BYTES, decode, policy_documents};

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Folders that tools create, and that hold no configuration.
const SKIPPED_FOLDERS: [&str; 2] = ["node_modules", "lost+found"];
/// The most entries in and below each folder of the directory. A link may lead to a whole file system.
const MAX_ENTRIES: usize = 100_000;
/// A file that is too large is still searched for security policies up to this size.
const MAX_SEARCHED_BYTES: u64 = 64 << 20;

/// Why a JSON file for which [`is_other_json`] holds is skipped.
pub const OTHER_JSON: &str = "it is JSON without an object of Kubernetes";

/// The entries of a directory and of the folders in it, by their paths relative to the directory.
#[derive(Debug, Default)]
pub struct Found {
    /// The files to read.
    pub files: Vec<PathBuf>,
    /// The files and folders that are no configuration, each with the reason.
    pub skipped: Vec<(PathBuf, String)>,
    /// The folders whose content is unknown, each with the reason.
    pub unlisted: Vec<(PathBuf, String)>,
}

/// A file whose text is not known, or only in part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// The cause.
    pub reason: String,
    /// The text as far as it is known. It counts as a rejected one.
    pub partial_text: Option<Arc<str>>,
}

/// Searches a directory, and follows links. `entering` is called before each folder is listed.
///
/// # Errors
/// Fails if the directory itself cannot be listed.
pub fn search(directory: &Path, mut entering: impl FnMut(&Path)) -> io::Result<Found> {
    let seen = HashMap::from([(FileId::of(directory, &directory.metadata()?), PathBuf::from("."))]);
    let mut search = Search { directory, found: Found::default(), seen };
    entering(directory);
    for top in search.list(Path::new(""), &mut { usize::MAX })? {
        let mut budget = MAX_ENTRIES;
        let mut rest = VecDeque::from([top.clone()]);
        while let Some(folder) = rest.pop_front() {
            entering(&directory.join(&folder));
            match search.list(&folder, &mut budget) {
                Ok(folders) => rest.extend(folders),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let reason = why_missing(&directory.join(&folder));
                    search.found.unlisted.extend(reason.map(|reason| (folder, reason)));
                }
                Err(error) if budget == 0 => {
                    search.found.unlisted.push((top, format!("the folder is read only in part: {error}")));
                    break;
                }
                Err(error) => {
                    let remedy = "make it and the folders that lead to it readable with `chmod a+rx`, or remove it";
                    search.found.unlisted.push((folder, format!("the folder cannot be listed: {error}; {remedy}")));
                }
            }
        }
    }
    Ok(search.found)
}

/// Says why an entry that was not found still counts: it is a link, perhaps to a disk that is not mounted. `None`: the entry
/// has been removed.
#[must_use]
pub fn why_missing(path: &Path) -> Option<String> {
    // Kubernetes removes the key of a ConfigMap a moment before its link.
    let target = path.read_link().ok().filter(|target| !target.starts_with("..data"))?;
    Some(format!("it is a link to {}, which does not exist; restore that, or remove the link", target.display()))
}

struct Search<'a> {
    directory: &'a Path,
    found: Found,
    /// The first path of each file and folder. Links may lead to a file twice, or in a circle.
    seen: HashMap<FileId, PathBuf>,
}

impl Search<'_> {
    /// Takes note of the files of a folder, and returns the folders in it. Each entry is taken from `budget`.
    fn list(&mut self, folder: &Path, budget: &mut usize) -> io::Result<Vec<PathBuf>> {
        let mut paths = vec![];
        for entry in self.directory.join(folder).read_dir()? {
            let too_many =
                || io::Error::other(format!("it has more than {MAX_ENTRIES} entries; move other files away"));
            *budget = budget.checked_sub(1).ok_or_else(too_many)?;
            paths.push(folder.join(entry?.file_name()));
        }
        paths.sort();
        // The names that begin with two dots are those behind the links of a ConfigMap volume.
        paths.retain(|path| !name(path).starts_with(".."));
        let mut folders = vec![];
        for path in paths {
            match self.is_folder(&path) {
                Ok(true) => folders.push(path),
                Ok(false) => self.found.files.push(path),
                Err(reason) => self.found.skipped.push((path, reason)),
            }
        }
        Ok(folders)
    }

    /// Tells a folder to search from a file to read. Returns the reason if the entry is neither.
    fn is_folder(&mut self, path: &Path) -> Result<bool, String> {
        if name(path).starts_with('.') {
            return Err("it is hidden".into());
        }
        let is_document = EXTENSIONS.iter().any(|extension| has_extension(path, extension));
        let full_path = self.directory.join(path);
        let metadata = match full_path.metadata() {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == io::ErrorKind::NotFound && why_missing(&full_path).is_none() => {
                return Err("it is being removed".into());
            }
            // It may have policies, as a file or as a folder. Reading it fails too, and that is an error.
            Err(_) => return Ok(!is_document),
        };
        if metadata.is_dir() && SKIPPED_FOLDERS.contains(&&*name(path)) {
            return Err("a folder with this name is not searched".into());
        }
        if !metadata.is_dir() && !is_document {
            return Err("its name does not end with .yaml, .yml or .json".into());
        }
        // Opening a pipe would wait for a writer.
        if !metadata.is_dir() && !metadata.is_file() {
            return Err("it is not a regular file".into());
        }
        let first = self.seen.entry(FileId::of(&full_path, &metadata)).or_insert_with(|| path.into());
        if first != path {
            return Err(format!("it is the same as {}", first.display()));
        }
        Ok(metadata.is_dir())
    }
}

/// What all paths to one file have in common: its device and inode, or on Windows its path without links.
#[derive(PartialEq, Eq, Hash)]
struct FileId(#[cfg(unix)] (u64, u64), #[cfg(windows)] PathBuf);

impl FileId {
    #[cfg(unix)]
    fn of(_: &Path, metadata: &Metadata) -> Self {
        use std::os::unix::fs::MetadataExt;
        Self((metadata.dev(), metadata.ino()))
    }

    #[cfg(windows)]
    fn of(path: &Path, _: &Metadata) -> Self {
        Self(path.canonicalize().unwrap_or_else(|_| path.into()))
    }
}

fn name(path: &Path) -> std::borrow::Cow<'_, str> {
    path.file_name().unwrap_or_default().to_string_lossy()
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted))
}

/// Reads and decodes an open file. Of a file that is too large, the error has the security policies.
///
/// # Errors
/// The outer error is one of the system, and the inner one is a fault of the file.
pub fn read(file: &File) -> io::Result<Result<String, Unreadable>> {
    let mut bytes = vec![];
    // The size in the metadata is no bound: a file may grow, and that of a pipe is 0.
    file.take(MAX_SEARCHED_BYTES).read_to_end(&mut bytes)?;
    let length = bytes.len();
    let decoded = decode(bytes);
    if length <= MAX_FILE_BYTES {
        return Ok(decoded.map_err(|error| {
            let partial_text = is_legible(&error.text).then(|| error.text.into());
            Unreadable { reason: error.reason, partial_text }
        }));
    }
    let text = decoded.unwrap_or_else(|error| error.text);
    // Any policy may stand in the part that was not read.
    let is_known = (length as u64) < MAX_SEARCHED_BYTES && is_legible(&text);
    let reason = format!("the file has more than {} MiB; split it", MAX_FILE_BYTES >> 20);
    Ok(Err(Unreadable { reason, partial_text: is_known.then(|| policy_documents(&text).into()) }))
}

/// Returns false for what is left of a compressed, encrypted or zeroed file, in which no policy could be recognised.
fn is_legible(text: &str) -> bool {
    let plain = text.bytes().filter(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    text.contains("apiVersion") || plain.count() > text.len() / 2
}

/// Returns true for a file in a folder that is JSON of another sort, such as a `tsconfig.json`.
#[must_use]
pub fn is_other_json(path: &Path, text: &str) -> bool {
    // An object whose `apiVersion` is missing or misspelt has to get its error.
    let is_object = || text.contains("\"apiVersion\"") || text.contains("\"kind\"") && text.contains("\"metadata\"");
    // So does an object that was cut off before these fields.
    let is_cut = || text.starts_with('{') && !text.contains('}');
    has_extension(path, "json") && !is_object() && !is_cut()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::resource::recover_policies;

    #[test]
    fn each_entry_is_found_or_skipped_with_a_reason() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for name in ["a.json", "b/c/d.YML", "a.yaml~", ".a.yaml.swp", ".git/e.yaml", "..1/team/f.yaml"] {
            std::fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            std::fs::write(at(name), "").unwrap();
        }
        for (target, link) in [("..1", "..data"), ("..data/team", "team"), ("..", "b/up"), ("..data/x", "gone.yaml")] {
            symlink(target, at(link)).unwrap();
        }
        symlink("/dev/null", at("device.yaml")).unwrap();
        let mut folders = 0;
        let found = search(directory.path(), |_| folders += 1).unwrap();
        assert_eq!(found.files, ["a.json", "b/c/d.YML", "team/f.yaml"].map(PathBuf::from));
        let skipped: Vec<_> = found.skipped.iter().map(|(path, _)| path.to_str().unwrap()).collect();
        assert_eq!(skipped, [".a.yaml.swp", ".git", "a.yaml~", "device.yaml", "gone.yaml", "b/up"]);
        assert_eq!((folders, found.unlisted.len()), (4, 0));
    }

    #[test]
    fn a_file_that_is_too_large_is_refused_and_keeps_its_policies() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let policy = "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: closed}}";
        std::fs::write(file.path(), format!("# {}\n---\n{policy}", "x".repeat(MAX_FILE_BYTES))).unwrap();
        let error = read(file.as_file()).unwrap().unwrap_err();
        assert_eq!(error.reason, "the file has more than 4 MiB; split it");
        assert_eq!(recover_policies(&error.partial_text.unwrap())[0].metadata.name, "closed");
    }

    #[test]
    fn nothing_is_known_of_a_file_that_is_no_text() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let compressed: &[u8] = b"\x1f\x8b\x08\x08\xc3\x91\xfe\x67";
        for (bytes, is_known) in [(compressed, false), (&[0; 64], false), (b"# caf\xe9 au lait", true)] {
            std::fs::write(file.path(), bytes).unwrap();
            let error = read(&file.reopen().unwrap()).unwrap().unwrap_err();
            assert_eq!(error.partial_text.is_some(), is_known, "{bytes:?}");
        }
        assert!(!is_other_json(Path::new("deny.json"), r#"{"apiV"#));
    }
}
