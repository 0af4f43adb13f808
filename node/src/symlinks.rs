//! Follows the symbolic links of the node as the node would. openat2(2) does that too, but kernels before 5.6 lack it, and
//! older seccomp profiles refuse it.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
};

use rustix::io::Errno;

/// Linux gives up at the same number.
const MAX_LINKS: usize = 40;

/// Returns the file that `path` names for a process whose root directory is `root`. The result is open to races, so no
/// tenant may own a directory on the way.
pub(crate) fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    let mut rest = path.to_owned();
    let mut links = 0;
    loop {
        let mut components = rest.components();
        let mut target = PathBuf::new();
        match components.next() {
            None => return Ok(root.join(resolved)),
            Some(Component::RootDir | Component::Prefix(_)) => resolved.clear(),
            Some(Component::CurDir) => {}
            Some(Component::ParentDir) => {
                resolved.pop();
            }
            Some(Component::Normal(name)) => {
                let file = root.join(&resolved).join(name);
                if fs::symlink_metadata(&file)?.is_symlink() {
                    links += 1;
                    target = fs::read_link(file)?;
                } else {
                    resolved.push(name);
                }
            }
        }
        if links > MAX_LINKS {
            return Err(Errno::LOOP.into());
        }
        rest = target.join(components);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_stay_below_the_root() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::create_dir(root.join("run")).unwrap();
        fs::write(root.join("run/file"), "").unwrap();
        for (link, target) in
            [("var", "/run"), ("run/near", "./file"), ("run/up", "../../../var/near"), ("loop", "loop")]
        {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        for path in ["/run/file", "/var/file", "/var/near", "/var/up"] {
            assert_eq!(resolve(root, path.as_ref()).unwrap(), root.join("run/file"), "{path}");
        }
        assert_eq!(resolve(root, "/var/none".as_ref()).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(Errno::from_io_error(&resolve(root, "/loop".as_ref()).unwrap_err()), Some(Errno::LOOP));
    }
}
