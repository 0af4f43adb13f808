//! Finds the configuration of the container runtime by its process. A file at the usual path may belong to another runtime, or
//! to none.

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf};

use super::{Procfs, pod_uids};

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
        found.min().map(|(_, files)| files).unwrap_or_default()
    }
}

/// Returns the files of a runtime, after its rank. A containerd with the default file ranks last, because it may be Docker's.
fn files_of(name: &str, command_line: impl FnOnce() -> Option<String>) -> Option<(u8, Vec<PathBuf>)> {
    match name {
        // k3s hides the arguments of its containerd.
        "k3s" | "k3s-server" | "k3s-agent" => {
            Some((0, vec!["/var/lib/rancher/k3s/agent/etc/containerd/config.toml".into()]))
        }
        "crio" => Some((0, vec!["/etc/crio/crio.conf.d/00-default".into(), "/etc/crio/crio.conf".into()])),
        "containerd" => {
            let line = command_line()?;
            match line.split(['\0', '=']).skip_while(|word| !matches!(*word, "-c" | "--config")).nth(1) {
                Some(file) if file.contains("/docker/") => None,
                Some(file) => Some((1, vec![file.into()])),
                None => Some((2, vec!["/etc/containerd/config.toml".into()])),
            }
        }
        _ => None,
    }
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
}
