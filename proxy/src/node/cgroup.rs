//! Finds the memory limit of the container in which the process runs.

use std::{fs, path::Path};

/// Version 1 of cgroups writes a number near 2^63 for no limit.
const UNLIMITED: usize = usize::MAX / 4;

/// Returns the limit in bytes. `None`: there is none, or it cannot be read.
pub(super) fn memory_limit() -> Option<usize> {
    limit_in(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// Returns the lowest limit of the process's cgroup and its ancestors. A container may have only its own cgroup mounted,
/// while `memberships` has the path on the host. Its limit is then found at the root.
fn limit_in(mount: &Path, memberships: &str) -> Option<usize> {
    let limit_of = |membership: &str| {
        let (controllers, path) = membership.split_once(':')?.1.split_once(":/")?;
        let file = match controllers {
            "" => "memory.max",
            _ if controllers.split(',').any(|name| name == "memory") => "memory.limit_in_bytes",
            _ => return None,
        };
        let read = |cgroup| fs::read_to_string(mount.join(controllers).join(cgroup).join(file)).ok();
        Path::new(path).ancestors().filter_map(read).filter_map(|text| text.trim().parse::<usize>().ok()).min()
    };
    memberships.lines().filter_map(limit_of).min().filter(|limit| *limit < UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(memberships: &str, files: &[(&str, &str)]) -> Option<usize> {
        let mount = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = mount.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{content}\n")).unwrap();
        }
        limit_in(mount.path(), memberships)
    }

    #[test]
    fn the_lowest_limit_counts_in_both_versions() {
        assert_eq!(limit("0::/", &[("memory.max", "2048")]), Some(2048));
        assert_eq!(limit("0::/pod/a", &[("pod/a/memory.max", "4096"), ("pod/memory.max", "1024")]), Some(1024));
        assert_eq!(limit("5:cpu:/pod/a\n4:memory:/pod/a\n0::/", &[("memory/memory.limit_in_bytes", "512")]), Some(512));
    }

    #[test]
    fn a_container_may_have_no_limit() {
        assert_eq!(limit("0::/", &[("memory.max", "max")]), None);
        assert_eq!(limit("4:memory:/", &[("memory/memory.limit_in_bytes", "9223372036854771712")]), None);
        assert_eq!(limit("", &[]), None);
    }
}
