//! Finds the network namespace of a pod among the processes of the node. That works with every container runtime, and
//! needs no socket of one.

mod mounts;
mod runtime;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::{error::Error, symlinks};

/// The length of a pod's UID.
const UID_LENGTH: usize = 36;
/// The position of `starttime` among the fields after the name in `/proc/PID/stat` (proc_pid_stat(5)).
const START_TIME_FIELD: usize = 19;

/// The identity of a network namespace. The kernel gives it to another namespace once this one is gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NamespaceId {
    device: u64,
    inode: u64,
}

impl From<Metadata> for NamespaceId {
    fn from(metadata: Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

/// The network namespace of a pod, by a process in it. A pod gets a new one whenever its sandbox is made again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sandbox {
    pid: u32,
    namespace: NamespaceId,
}

impl Sandbox {
    /// Returns the inode of the namespace.
    pub(crate) fn inode(self) -> u64 {
        self.namespace.inode
    }
}

/// The `/proc` of the node.
#[derive(Clone, Debug)]
pub struct Procfs {
    root: PathBuf,
    host_namespace: NamespaceId,
}

impl Procfs {
    /// Opens it.
    ///
    /// # Errors
    /// [`Error::Procfs`] if the namespaces of other processes cannot be read.
    pub fn open(root: PathBuf) -> Result<Self, Error> {
        let path = root.join("1/ns/net");
        let host_namespace = fs::metadata(&path).map_err(|source| Error::Procfs { path, source })?.into();
        Ok(Self { root, host_namespace })
    }

    /// Returns the sandboxes of those of these pods that have a process, by UID.
    #[must_use]
    pub fn find(&self, uids: &BTreeSet<String>) -> BTreeMap<String, Sandbox> {
        let mut candidates: Vec<_> = self.pids().filter_map(|pid| self.candidate(pid, uids)).collect();
        // The oldest process is that of the sandbox, or the gate. A later one may have a namespace of its own, as the
        // containers of a build do. Of equal keys the map keeps the last.
        candidates.sort_by_key(|(started, _, sandbox)| std::cmp::Reverse((*started, sandbox.pid)));
        candidates.into_iter().map(|(_, uid, sandbox)| (uid, sandbox)).collect()
    }

    /// Returns the user of the kubelet. It is root unless a process of that name says otherwise.
    pub(crate) fn kubelet_user(&self) -> u32 {
        let users = self.kubelets().filter_map(|pid| fs::metadata(self.path(pid, "")).ok());
        users.map(|process| process.uid()).min().unwrap_or(0)
    }

    fn kubelets(&self) -> impl Iterator<Item = u32> {
        let is_kubelet = move |pid: &u32| {
            self.read(*pid, "comm").is_some_and(|name| name.trim_end() == "kubelet")
                && self.namespace_of(*pid) == Some(self.host_namespace)
                // A process of a pod can have any name.
                && self.read(*pid, "cgroup").is_some_and(|cgroups| pod_uids(&cgroups).next().is_none())
        };
        self.pids().filter(is_kubelet)
    }

    fn pids(&self) -> impl Iterator<Item = u32> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
    }

    /// Returns the start time, the pod and the sandbox of a process. `None`: it has ended, or is of no use.
    fn candidate(&self, pid: u32, uids: &BTreeSet<String>) -> Option<(u64, String, Sandbox)> {
        let uid = pod_uids(&self.read(pid, "cgroup")?).find(|uid| uids.contains(uid))?;
        // Helpers of the runtime are in the pod's cgroup, and in the network of the node.
        let namespace = self.namespace_of(pid).filter(|namespace| *namespace != self.host_namespace)?;
        Some((start_time(&self.read(pid, "stat")?)?, uid, Sandbox { pid, namespace }))
    }

    /// Returns true if the process by which a sandbox is known is still in it.
    #[must_use]
    pub fn exists(&self, sandbox: Sandbox) -> bool {
        self.namespace_of(sandbox.pid) == Some(sandbox.namespace)
    }

    /// Opens the network namespace of a pod. `None`: the process has ended.
    #[must_use]
    pub fn open_namespace(&self, uid: &str, sandbox: Sandbox) -> Option<File> {
        let namespace = File::open(self.path(sandbox.pid, "ns/net")).ok()?;
        let is_same = namespace.metadata().is_ok_and(|metadata| NamespaceId::from(metadata) == sandbox.namespace);
        // The numbers of both the process and the namespace may have gone to another pod since the search.
        let is_of_pod = pod_uids(&self.read(sandbox.pid, "cgroup")?).any(|found| found == uid);
        (is_same && is_of_pod).then_some(namespace)
    }

    /// Returns true if a network namespace is that of the node.
    pub(crate) fn is_host(&self, namespace: &File) -> io::Result<bool> {
        Ok(NamespaceId::from(namespace.metadata()?) == self.host_namespace)
    }

    /// Opens the network namespace of the node.
    pub(crate) fn open_host_namespace(&self) -> io::Result<File> {
        File::open(self.path(1, "ns/net"))
    }

    /// Opens a file of the node for reading. Its symbolic links lead to files of the node too.
    pub(crate) fn open_on_host(&self, path: impl AsRef<Path>) -> io::Result<File> {
        File::open(symlinks::resolve(&self.path(1, "root"), path.as_ref())?)
    }

    fn namespace_of(&self, pid: u32) -> Option<NamespaceId> {
        fs::metadata(self.path(pid, "ns/net")).ok().map(NamespaceId::from)
    }

    fn read(&self, pid: u32, file: &str) -> Option<String> {
        // A process chooses its name, which need not be UTF-8.
        fs::read(self.path(pid, file)).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    fn path(&self, pid: u32, file: &str) -> PathBuf {
        self.root.join(format!("{pid}/{file}"))
    }
}

/// Returns the UIDs in `/proc/PID/cgroup`. The kubelet names a cgroup `podUID`, and with systemd writes `_` for `-`. There
/// are several if the node itself runs in a pod.
fn pod_uids(cgroups: &str) -> impl Iterator<Item = String> {
    let after_prefix = cgroups.match_indices("pod").filter_map(|(at, prefix)| cgroups.get(at + prefix.len()..));
    let is_uid = |text: &&str| text.bytes().all(|byte| byte.is_ascii_hexdigit() || b"-_".contains(&byte));
    after_prefix.filter_map(|rest| rest.get(..UID_LENGTH)).filter(is_uid).map(|uid| uid.replace('_', "-"))
}

/// Returns when a process has started, in ticks since the boot. Its name may contain spaces and brackets.
fn start_time(stat: &str) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(START_TIME_FIELD)?.parse().ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use tempfile::TempDir;

    use super::*;

    const UID: &str = "0b1e6f6c-59a1-4d0e-8f6b-7c0de5a1f2aa";

    pub(crate) fn sandbox(pid: u32) -> Sandbox {
        Sandbox { pid, ..Sandbox::default() }
    }

    /// Writes a process. Processes with the same `namespace` share a file, as they share an inode in `/proc`.
    fn add_process(root: &TempDir, pid: u32, started: u64, cgroup: &str, namespace: &str) {
        let directory = root.path().join(pid.to_string());
        fs::create_dir_all(directory.join("ns")).unwrap();
        fs::write(root.path().join(namespace), "").unwrap();
        std::os::unix::fs::symlink(root.path().join(namespace), directory.join("ns/net")).unwrap();
        fs::write(directory.join("cgroup"), format!("0::{cgroup}\n")).unwrap();
        fs::write(directory.join("stat"), format!("{pid} (a) 1 (b) S {}{started} 7", "0 ".repeat(18))).unwrap();
    }

    #[test]
    fn the_uid_is_found_with_each_cgroup_driver() {
        let with_underscores = UID.replace('-', "_");
        for path in [
            format!("12:pids:/kubepods/burstable/pod{UID}/4f1c"),
            format!("0::/kubepods.slice/kubepods-pod{with_underscores}.slice/cri-containerd-4f1c.scope"),
            format!("0::/../../kubepods-besteffort-pod{with_underscores}.slice:cri-containerd:4f1c"),
        ] {
            assert_eq!(Vec::from_iter(pod_uids(&path)), [UID], "{path}");
        }
        assert_eq!(pod_uids(&format!("0::/system.slice/podman.service/pod{}", "é".repeat(40))).count(), 0);
    }

    #[test]
    fn the_sandbox_is_that_of_the_oldest_process_outside_the_nodes_network() {
        let root = TempDir::new().unwrap();
        let cgroup = format!("/kubepods/pod{UID}/a");
        add_process(&root, 1, 0, "/init.scope", "host");
        add_process(&root, 20, 5, &cgroup, "host");
        add_process(&root, 900, 6, &cgroup, "pod");
        add_process(&root, 30, 7, &cgroup, "build");
        let procfs = Procfs::open(root.path().to_owned()).unwrap();
        let found = procfs.find(&[UID.to_owned(), "other".to_owned()].into());
        assert_eq!(Vec::from_iter(found.values().map(|sandbox| sandbox.pid)), [900]);
        let sandbox = found[UID];
        assert!(procfs.exists(sandbox) && procfs.open_namespace(UID, sandbox).is_some());

        fs::remove_dir_all(root.path().join("900")).unwrap();
        assert!(!procfs.exists(sandbox));
        add_process(&root, 900, 8, "/kubepods/another", "pod");
        assert!(procfs.open_namespace(UID, sandbox).is_none(), "both numbers belong to another pod now");
    }
}
