//! Finds the network namespaces that have no process. A container runtime mounts the namespace of a sandbox for as long
//! as the sandbox exists. CRI-O runs no pause process, so between two containers the mount is all there is.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
};

use super::{NamespaceId, Procfs};

impl Procfs {
    /// Opens those of these namespaces that are mounted, by inode. The kernel reuses inodes, so the caller has to know that
    /// something keeps each of the namespaces alive.
    pub(crate) fn open_mounted(&self, inodes: &BTreeSet<u64>) -> BTreeMap<u64, File> {
        let mut found = self.open_mounted_for(1, inodes);
        if found.len() < inodes.len() {
            // On OpenShift, the kubelet and the runtime may share a mount namespace of their own.
            found.extend(self.kubelets().flat_map(|pid| self.open_mounted_for(pid, inodes)));
        }
        found
    }

    fn open_mounted_for(&self, pid: u32, inodes: &BTreeSet<u64>) -> BTreeMap<u64, File> {
        let open = |(inode, path): (u64, &str)| {
            let file = File::open(self.path(pid, &format!("root{path}"))).ok()?;
            let wanted = NamespaceId { inode, ..self.host_namespace };
            (NamespaceId::from(file.metadata().ok()?) == wanted).then_some((inode, file))
        };
        let Some(mounts) = self.read(pid, "mountinfo") else { return BTreeMap::new() };
        mounts.lines().filter_map(parse_mount).filter(|(inode, _)| inodes.contains(inode)).filter_map(open).collect()
    }
}

/// Returns the inode and the path if a line of proc_pid_mountinfo(5) is that of a network namespace.
fn parse_mount(line: &str) -> Option<(u64, &str)> {
    let mut fields = line.split(' ').skip(3);
    let inode = fields.next()?.strip_prefix("net:[")?.strip_suffix(']')?.parse().ok()?;
    Some((inode, fields.next()?))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt};

    use super::*;

    #[test]
    fn a_namespace_without_a_process_is_found_while_it_is_mounted() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            fs::metadata(path).unwrap().ino()
        };
        write("1/ns/net", "");
        write("1/root/run/netns/other", "");
        let inode = write("1/root/run/netns/pod", "");
        let procfs = Procfs::open(root.path().to_owned()).unwrap();
        for (source, name, is_found) in [("net", "pod", true), ("ipc", "pod", false), ("net", "other", false)] {
            write(
                "1/mountinfo",
                &format!("91 25 0:4 {source}:[{inode}] /run/netns/{name} rw shared:7 - nsfs nsfs rw\n"),
            );
            assert_eq!(procfs.open_mounted(&[inode].into()).contains_key(&inode), is_found, "{source} {name}");
        }
    }
}
