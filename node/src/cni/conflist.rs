//! Adds the plugin to the CNI configuration of the node, and removes it. The file belongs to the cluster's network plugin,
//! so it is written only if the entry has to change, and in one step.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::NAME;

/// The extensions of the files that runtimes load.
const EXTENSIONS: [&str; 3] = ["conf", "conflist", "json"];

/// The reason why the configuration is not changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConflistError {
    #[error("{} has no CNI configuration; set cni.confDir to the directory that the container runtime reads", .0.display())]
    Empty(PathBuf),
    #[error("{} is no plain .conflist with a list `plugins`, so no plugin can be chained to it; turn cni.enabled off", .0.display())]
    NoChain(PathBuf),
    #[error("{} is no valid JSON ({cause}); its owner may be writing it", .path.display())]
    Invalid { path: PathBuf, cause: serde_json::Error },
    #[error("{} was changed by another program meanwhile", .0.display())]
    Changed(PathBuf),
    #[error("cannot read or write {}: {cause}", .path.display())]
    Io { path: PathBuf, cause: io::Error },
}

/// Makes the plugin part of the configuration that the runtime uses, which is the first by name. Returns true if it was
/// missing.
pub(super) fn add(directory: &Path, socket: &Path) -> Result<bool, ConflistError> {
    let path = first_file(directory)?;
    let entry = json!({ "type": NAME, "socket": socket });
    edit(&path, |plugins| {
        // Its position is left alone, because other plugins want to be last too, and would fight for it.
        if !plugins.contains(&entry) {
            plugins.retain(|plugin| !is_ours(plugin));
            plugins.push(entry);
        }
    })
}

/// Removes the plugin from all files, because another file may have been the first earlier.
pub(super) fn remove(directory: &Path) -> Result<(), ConflistError> {
    let results = files(directory)?.into_iter().map(|path| edit(&path, |plugins| plugins.retain(|one| !is_ours(one))));
    let failures: Vec<_> = results.filter_map(Result::err).collect();
    failures.into_iter().find(|error| !matches!(error, ConflistError::NoChain(_))).map_or(Ok(()), Err)
}

/// Returns the names of the other plugins in the configuration that the runtime uses.
pub(super) fn other_plugins(directory: &Path) -> Result<Vec<String>, ConflistError> {
    let mut names = vec![];
    edit(&first_file(directory)?, |plugins| {
        names.extend(plugins.iter().filter_map(name_of).filter(|name| *name != NAME).map(str::to_owned));
    })?;
    Ok(names)
}

fn name_of(plugin: &Value) -> Option<&str> {
    plugin.get("type")?.as_str()
}

fn is_ours(plugin: &Value) -> bool {
    name_of(plugin) == Some(NAME)
}

fn first_file(directory: &Path) -> Result<PathBuf, ConflistError> {
    files(directory)?.into_iter().next().ok_or_else(|| ConflistError::Empty(directory.to_owned()))
}

/// Returns the configurations in the order of their names.
fn files(directory: &Path) -> Result<Vec<PathBuf>, ConflistError> {
    let entries = fs::read_dir(directory).map_err(|cause| ConflistError::Io { path: directory.to_owned(), cause })?;
    let is_loaded =
        |path: &PathBuf| path.extension().is_some_and(|found| EXTENSIONS.iter().any(|known| found == *known));
    let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).filter(is_loaded).collect();
    paths.sort();
    Ok(paths)
}

/// Changes the plugins of a file. Returns true if they differ afterwards.
fn edit(path: &Path, change: impl FnOnce(&mut Vec<Value>)) -> Result<bool, ConflistError> {
    let failed = |cause| ConflistError::Io { path: path.to_owned(), cause };
    let no_chain = || ConflistError::NoChain(path.to_owned());
    let metadata = fs::symlink_metadata(path).map_err(failed)?;
    // Replacing a symbolic link would cut the file off from the program that maintains it.
    if !metadata.is_file() || path.extension().is_none_or(|extension| extension != "conflist") {
        return Err(no_chain());
    }
    let text = fs::read(path).map_err(failed)?;
    let original: Value =
        serde_json::from_slice(&text).map_err(|cause| ConflistError::Invalid { path: path.to_owned(), cause })?;
    let mut edited = original.clone();
    change(edited.get_mut("plugins").and_then(Value::as_array_mut).ok_or_else(no_chain)?);
    if edited == original {
        return Ok(false);
    }
    // The name has no extension that a runtime loads.
    let mut temporary = tempfile::NamedTempFile::new_in(path.parent().ok_or_else(no_chain)?).map_err(failed)?;
    temporary.write_all(format!("{edited:#}\n").as_bytes()).map_err(failed)?;
    temporary.as_file().set_permissions(metadata.permissions()).map_err(failed)?;
    temporary.as_file().sync_all().map_err(failed)?;
    if fs::read(path).map_err(failed)? != text {
        return Err(ConflistError::Changed(path.to_owned()));
    }
    temporary.persist(path).map_err(|error| failed(error.error))?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const BRIDGE: &str = r#"{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "mtu": 1450}]}"#;

    fn read(path: &Path) -> Value {
        serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
    }

    #[test]
    fn the_entry_is_added_once_to_the_first_file_and_removed_from_all() {
        let directory = tempfile::tempdir().unwrap();
        let add = |socket: &str| add(directory.path(), Path::new(socket)).unwrap();
        let pods = directory.path().join("10-pods.conflist");
        fs::write(&pods, BRIDGE).unwrap();
        fs::set_permissions(&pods, fs::Permissions::from_mode(0o644)).unwrap();
        fs::write(directory.path().join("00-kubeconfig"), "").unwrap();
        fs::write(directory.path().join("99-loopback.conf"), "{}").unwrap();
        assert_eq!([add("/a"), add("/a"), add("/b")], [true, false, true]);
        assert_eq!(read(&pods)["plugins"], json!([{"type": "bridge", "mtu": 1450}, {"type": NAME, "socket": "/b"}]));
        assert_eq!(fs::metadata(&pods).unwrap().permissions().mode() & 0o777, 0o644);

        let earlier = directory.path().join("05-other.conflist");
        fs::write(&earlier, BRIDGE).unwrap();
        assert!(add("/b"));
        remove(directory.path()).unwrap();
        for path in [pods, earlier] {
            assert_eq!(read(&path), serde_json::from_str::<Value>(BRIDGE).unwrap());
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 4, "no temporary file stays");
    }

    #[test]
    fn a_file_that_is_no_chain_or_half_written_or_a_link_stays_as_it_is() {
        for (name, text) in
            [("10.conf", r#"{"type": "bridge"}"#), ("10.conflist", r#"{"plugins": ["#), ("link", BRIDGE)]
        {
            let directory = tempfile::tempdir().unwrap();
            let add = || add(directory.path(), Path::new("/a"));
            assert!(matches!(add(), Err(ConflistError::Empty(_))));
            fs::write(directory.path().join(name), text).unwrap();
            std::os::unix::fs::symlink(name, directory.path().join("20.conflist")).unwrap();
            assert!(matches!(add(), Err(ConflistError::NoChain(_) | ConflistError::Invalid { .. })), "{name}");
            assert_eq!(fs::read_to_string(directory.path().join(name)).unwrap(), text);
        }
    }
}
