//! Lets `ssh` start in a user namespace. It refuses configuration that belongs neither to root nor to its user, and there
//! the files of root appear to belong to `nobody`. So the program gets copies of these files, which belong to its user.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::mounts::Replacement;

/// The most files that are read from one configuration, and the size of the largest.
const MAX_FILES: usize = 256;
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns the copies. Call it outside the user namespace, where root can still be told from other users.
pub(super) fn replacements() -> Vec<Replacement> {
    let of_machine = Path::new("/etc/ssh/ssh_config");
    let of_user = std::env::home_dir().map(|home| home.join(".ssh/config"));
    let mut files = read_with_includes(of_machine);
    files.extend(of_user.iter().flat_map(|path| read_with_includes(path)));
    // A copy must not make ssh trust a file that it refuses outside.
    let is_trusted = |metadata: fs::Metadata| metadata.uid() == 0 && metadata.mode() & 0o022 == 0;
    // The machine's main file is the only file whose owner ssh does not check.
    files.retain(|file| file.path != of_machine && fs::metadata(&file.path).is_ok_and(is_trusted));
    files
}

fn read_with_includes(main: &Path) -> Vec<Replacement> {
    let mut files = vec![];
    let mut seen = BTreeSet::new();
    let mut pending = vec![main.to_owned()];
    let is_small = |metadata: fs::Metadata| metadata.is_file() && metadata.len() <= MAX_FILE_BYTES;
    while let Some(path) = pending.pop().filter(|_| seen.len() < MAX_FILES) {
        if seen.insert(path.clone())
            && fs::metadata(&path).is_ok_and(is_small)
            && let Ok(content) = fs::read(&path)
        {
            let text = String::from_utf8_lossy(&content);
            let included = text.lines().flat_map(included_patterns).flat_map(|pattern| expand(pattern, main));
            pending.extend(included.take(MAX_FILES));
            files.push(Replacement { path, content });
        }
    }
    files
}

fn included_patterns(line: &str) -> Vec<&str> {
    let Some((keyword, arguments)) = line.trim().split_once([' ', '\t', '=']) else { return vec![] };
    if !keyword.eq_ignore_ascii_case("include") {
        return vec![];
    }
    // Every second part is in quotes.
    let parts = arguments.trim_start_matches([' ', '\t', '=']).split('"').enumerate();
    let words =
        parts.flat_map(|(index, part)| if index % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
    words.take_while(|word| !word.starts_with('#')).collect()
}

/// A relative pattern starts in the directory of the main file, whichever file has the pattern.
fn expand(pattern: &str, main: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let in_home = pattern.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    let pattern = in_home.unwrap_or_else(|| main.with_file_name(pattern));
    glob::glob(&pattern.to_string_lossy()).into_iter().flatten().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_are_followed_through_patterns_quotes_and_loops() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        fs::write(path("config"), "Include *.conf missing # unused\nHost unused\n").unwrap();
        fs::write(path("site.conf"), format!("  include = \"{}\"\n", path("crypto policy").display())).unwrap();
        fs::write(path("crypto policy"), "Include config\n").unwrap();
        fs::write(path("unused"), "").unwrap();
        let found: Vec<_> = read_with_includes(&path("config")).into_iter().map(|file| file.path).collect();
        assert_eq!(found, ["config", "site.conf", "crypto policy"].map(path));
    }
}
