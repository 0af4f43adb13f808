//! Finds the directories in which the node's container runtime looks for plugins and their configuration.
//!
//! They are reached through the root of the node's first process, and not mounted. So they may differ from node to node, and
//! a missing directory does not keep the agent from starting.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

use crate::{config::CniConfig, procfs::Procfs};

/// An open directory of the node.
pub(super) struct Directory {
    /// Its path on the node.
    pub(super) name: PathBuf,
    file: File,
}

impl Directory {
    pub(super) fn open(procfs: &Procfs, name: &Path) -> Result<Self, String> {
        let failed = |error| format!("cannot open {} on the node: {error}", name.display());
        Ok(Self { name: name.to_owned(), file: procfs.open_on_host(name).map_err(failed)? })
    }

    /// Returns its path for this process.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }

    /// Returns true if a reboot empties it.
    pub(super) fn is_in_memory(&self) -> bool {
        // This is TMPFS_MAGIC of statfs(2).
        rustix::fs::fstatfs(&self.file).is_ok_and(|found| found.f_type == 0x0102_1994)
    }

    /// Returns the message of an error, with the paths that the node has.
    pub(super) fn describe(&self, error: &dyn std::error::Error) -> String {
        error.to_string().replace(&*self.path().to_string_lossy(), &self.name.to_string_lossy())
    }
}

/// Returns the configuration with the runtime's directories in the place of the defaults.
pub(super) fn locate(config: &CniConfig, runtime_files: &[PathBuf], procfs: &Procfs) -> CniConfig {
    let runtime = runtime_files.iter().filter_map(|path| procfs.open_on_host(path).and_then(io::read_to_string).ok());
    with_runtime(config.clone(), &Vec::from_iter(runtime).join("\n"))
}

fn with_runtime(mut config: CniConfig, toml: &str) -> CniConfig {
    let default = CniConfig::default();
    if config.bin_dir == default.bin_dir {
        config.bin_dir = first_path(toml, &["bin_dir", "bin_dirs", "plugin_dirs"]).unwrap_or(default.bin_dir);
    }
    if config.conf_dir == default.conf_dir {
        config.conf_dir = first_path(toml, &["conf_dir", "network_dir"]).unwrap_or(default.conf_dir);
    }
    config
}

/// Returns the first path that one of the keys has.
fn first_path(toml: &str, keys: &[&str]) -> Option<PathBuf> {
    // The image verifier of containerd has a `bin_dir` too. No other table of either runtime has these keys.
    let mut is_of_verifier = false;
    let code = toml.lines().filter_map(|line| line.split('#').next()).filter(|line| {
        if line.trim_start().starts_with('[') {
            is_of_verifier = line.contains("image-verifier");
        }
        !is_of_verifier
    });
    let is_separator = |letter: char| letter.is_whitespace() || "=[],\"'".contains(letter);
    let words: Vec<_> = code.flat_map(|line| line.split(is_separator)).filter(|word| !word.is_empty()).collect();
    words.windows(2).find_map(|pair| match pair {
        [key, value] if keys.contains(key) && value.starts_with('/') => Some(PathBuf::from(value)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directories_of_the_runtime_replace_only_the_defaults() {
        for (toml, bin_dir, conf_dir) in [
            ("# bin_dir = \"/a\"\nconf_dir = \"\"", "/opt/cni/bin", "/etc/cni/net.d"),
            ("[plugins.cri.cni]\n bin_dir = \"/home/kubernetes/bin\"", "/home/kubernetes/bin", "/etc/cni/net.d"),
            ("bin_dir = ''\nbin_dirs = ['/k3s/cni']\nconf_dir='/k3s/net.d'", "/k3s/cni", "/k3s/net.d"),
            ("[a.image-verifier.v1]\nbin_dir = '/a'\n[cri.cni]\nconf_dir = '/b'", "/opt/cni/bin", "/b"),
            ("network_dir = \"/net.d/\"\nplugin_dirs = [\n  \"/a\",\n  \"/b\",\n]", "/a", "/net.d"),
        ] {
            let found = with_runtime(CniConfig::default(), toml);
            assert_eq!([found.bin_dir, found.conf_dir], [bin_dir, conf_dir].map(PathBuf::from));
            let given = CniConfig { bin_dir: "/x".into(), conf_dir: "/y".into(), ..CniConfig::default() };
            assert_eq!(with_runtime(given.clone(), toml), given);
        }
    }
}
