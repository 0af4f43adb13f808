//! Finds the configuration of the container runtime by its process. A file at the usual path may belong to another runtime, or
//! to none.

use std::{
    collections::VecDeque,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use glob::Pattern;

use super::{Procfs, pod_uids};
use crate::symlinks;

/// The most files of a runtime that are read.
const MAX_FILES: usize = 256;

impl Procfs {
    /// Returns the files of the runtime that runs the node's pods, as paths of the node. The first has precedence.
    pub(crate) fn runtime_files(&self) -> Vec<PathBuf> {
        let found = self.pids().filter_map(|pid| {
            let files = files_of(self.read(pid, "comm")?.trim_end(), || self.read(pid, "cmdline"))?;
            // A process of a pod or of a user can have any name.
            let is_of_node = self.namespace_of(pid)? == self.host_namespace
                && fs::metadata(self.path(pid, "")).ok()?.uid() == 0
                && pod_uids(&self.read(pid, "cgroup")?).next().is_none();
            is_of_node.then_some(files)
        });
        found.min().map(|(_, patterns)| with_imports(&self.path(1, "root"), patterns)).unwrap_or_default()
    }
}

/// Returns the patterns of the files that a runtime loads in turn, after its rank. A containerd with the default file ranks last,
/// because it may be Docker's.
fn files_of(name: &str, command_line: impl FnOnce() -> Option<String>) -> Option<(u8, Vec<PathBuf>)> {
    match name {
        // k3s hides the arguments of its containerd.
        "k3s" | "k3s-server" | "k3s-agent" => {
            Some((0, vec!["/var/lib/rancher/k3s/agent/etc/containerd/config.toml".into()]))
        }
        "crio" => {
            let line = command_line()?;
            let file = option(&line, ["-c", "--config"]).unwrap_or("/etc/crio/crio.conf");
            let drop_ins = option(&line, ["-d", "--config-dir"]).unwrap_or("/etc/crio/crio.conf.d");
            // An empty option turns its files off.
            let patterns = [file.into(), Path::new(drop_ins).join("*")];
            Some((0, patterns.into_iter().filter(|pattern: &PathBuf| pattern.is_absolute()).collect()))
        }
        "containerd" => match option(&command_line()?, ["-c", "--config"]) {
            Some(file) if file.contains("/docker/") => None,
            Some(file) => Some((1, vec![file.into()])),
            None => Some((2, vec!["/etc/containerd/config.toml".into()])),
        },
        _ => None,
    }
}

fn option<'a>(command_line: &'a str, names: [&str; 2]) -> Option<&'a str> {
    command_line.split(['\0', '=']).skip_while(|word| !names.contains(word)).nth(1)
}

/// Returns the files that match, and those that they import. The file that the runtime loads last wins, and so comes first.
fn with_imports(root: &Path, patterns: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut pending = VecDeque::from(patterns);
    let mut files = vec![];
    while let Some(pattern) = pending.pop_front() {
        for file in expand(root, &pattern) {
            if files.contains(&file) || files.len() == MAX_FILES {
                continue;
            }
            let Ok(text) = symlinks::resolve(root, &file).and_then(fs::read_to_string) else { continue };
            pending.extend(imports(&text).iter().map(|import| file.with_file_name(import)));
            files.push(file);
        }
    }
    files.reverse();
    files
}

/// Returns the paths that match a pattern, in the order of their names. `glob::glob` would follow links out of `root`.
fn expand(root: &Path, pattern: &Path) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern {
        let wildcard = part.to_str().filter(|part| part.contains('*')).and_then(|part| Pattern::new(part).ok());
        paths = match wildcard {
            // A directory that is missing has no drop-in files.
            Some(wildcard) => {
                paths.iter().flat_map(|path| matches(root, path, &wildcard).unwrap_or_default()).collect()
            }
            None => paths.iter().map(|path| path.join(part)).collect(),
        };
    }
    paths.sort();
    paths
}

fn matches(root: &Path, directory: &Path, wildcard: &Pattern) -> io::Result<Vec<PathBuf>> {
    let names = fs::read_dir(symlinks::resolve(root, directory)?)?.flatten().map(|entry| entry.file_name());
    Ok(names.filter(|name| wildcard.matches_path(name.as_ref())).map(|name| directory.join(name)).collect())
}

/// Returns the list `imports` of containerd.
fn imports(toml: &str) -> Vec<String> {
    let lines = toml.lines().filter_map(|line| line.split('#').next());
    let from_key: String = lines.skip_while(|line| line.split('=').next().map(str::trim) != Some("imports")).collect();
    let mut parts = from_key.split(['"', '\'']);
    let mut paths = vec![];
    // What stands between two texts and the texts themselves take turns.
    while parts.next().is_some_and(|between| !between.contains(']')) {
        paths.extend(parts.next().map(str::to_owned));
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_file_counts_only_for_a_containerd_that_names_no_other() {
        let files = |line: &str| files_of("containerd", || Some(line.replace(' ', "\0")));
        for line in ["containerd -c /a", "containerd --config /a --root /b", "containerd --config=/a"] {
            assert_eq!(files(line), Some((1, vec![PathBuf::from("/a")])));
        }
        assert_eq!(files("containerd"), Some((2, vec![PathBuf::from("/etc/containerd/config.toml")])));
        assert_eq!(files("containerd --config /run/docker/containerd/containerd.toml"), None);
    }

    #[test]
    fn later_drop_in_files_and_imports_have_precedence() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("etc/real")).unwrap();
        std::os::unix::fs::symlink("/etc/real", root.path().join("etc/d")).unwrap();
        for (file, text) in [
            ("etc/main", "# imports = ['/plain']\nimports = [\n 'd/*.toml', # all\n \"/missing\"]\nroot = '/plain'"),
            ("etc/real/1.toml", ""),
            ("etc/real/2.toml", "imports=['/last']"),
            ("etc/real/3", ""),
            ("last", "imports = ['/etc/d/2.toml']"),
            ("plain", ""),
        ] {
            fs::write(root.path().join(file), text).unwrap();
        }
        let files =
            |name, line: &str| with_imports(root.path(), files_of(name, || Some(line.replace(' ', "\0"))).unwrap().1);
        let expected = ["/last", "/etc/d/2.toml", "/etc/d/1.toml", "/etc/main"];
        assert_eq!(files("containerd", "-c /etc/main"), expected.map(PathBuf::from));
        fs::remove_file(root.path().join("etc/real/2.toml")).unwrap();
        let expected = ["/etc/d/3", "/etc/d/1.toml", "/plain"];
        assert_eq!(files("crio", "-c /plain --config-dir=/etc/d"), expected.map(PathBuf::from));
    }
}
