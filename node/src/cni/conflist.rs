//! Adds the plugin to the CNI configuration of the node, and removes it. The file belongs to the cluster's network plugin,
//! so it is written only if the entry has to change, and in one step.
//!
//! Many network plugins write their file anew at each boot, just when held pods need the entry. So a node with such pods also
//! gets a copy of the configuration that sorts first. So does a node with a `.conf`, which has no list of plugins.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::{NAME, plugin::VERSIONS};

/// The extensions of the files that runtimes load.
const EXTENSIONS: [&str; 3] = ["conf", "conflist", "json"];
/// The copy.
pub(super) const OWN_FILE: &str = "00-isthmus.conflist";
/// The installers of these plugins work on the first file, and would take the copy for the original.
const READERS_OF_FIRST_FILE: [&str; 4] = ["multus", "multus-shim", "istio-cni", "linkerd-cni"];

/// The reason why the configuration is not changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConflistError {
    #[error("{} has no CNI configuration; set cni.confDir to the directory that the container runtime reads", .0.display())]
    Empty(PathBuf),
    #[error("no plugin can be chained to {}, which is a link, of Multus, or older than CNI 0.3; turn cni.enabled off", .0.display())]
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
pub(super) fn add(directory: &Path, entry: &Value, has_held_pods: bool) -> Result<bool, ConflistError> {
    let result = add_to_both(directory, entry, has_held_pods);
    match result {
        // The original may come back at any moment, without the entry.
        Err(ConflistError::Empty(_)) if has_held_pods => {}
        // The copy must not hide an original that cannot be copied.
        Err(ConflistError::Empty(_) | ConflistError::NoChain(_)) => remove_copy(directory)?,
        _ => {}
    }
    result
}

fn add_to_both(directory: &Path, entry: &Value, has_held_pods: bool) -> Result<bool, ConflistError> {
    let original = first_file(directory)?;
    let append = |plugins: &mut Vec<Value>| {
        // Its position is left alone, because other plugins want to be last too, and would fight for it.
        if !plugins.contains(entry) {
            plugins.retain(|plugin| !is_ours(plugin));
            plugins.push(entry.clone());
        }
    };
    let copy = directory.join(OWN_FILE);
    let mut wanted = read_chain(&original)?;
    let present = read_chain(&copy).ok();
    let is_shared = present.iter().chain([&wanted]).flat_map(names).any(|name| READERS_OF_FIRST_FILE.contains(&name));
    if is_shared || copy > original || (is_list(&original) && !has_held_pods) {
        remove_copy(directory)?;
        return edit(&original, append);
    }
    if is_list(&original) {
        edit(&original, append)?;
    }
    wanted.get_mut("plugins").and_then(Value::as_array_mut).into_iter().for_each(append);
    if present.as_ref() == Some(&wanted) {
        return Ok(false);
    }
    let failed = |cause| ConflistError::Io { path: copy.clone(), cause };
    stage(&original, &wanted).map_err(failed)?.persist(&copy).map_err(|error| failed(error.error))?;
    Ok(true)
}

/// Removes the plugin from all files, because another file may have been the first earlier.
pub(super) fn remove(directory: &Path) -> Result<(), ConflistError> {
    remove_copy(directory)?;
    let has_entry = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text.contains(NAME));
    let paths = files(directory)?.into_iter().filter(has_entry);
    let results = paths.map(|path| edit(&path, |plugins| plugins.retain(|one| !is_ours(one))));
    let failures: Vec<_> = results.filter_map(Result::err).collect();
    failures.into_iter().find(|error| !matches!(error, ConflistError::NoChain(_))).map_or(Ok(()), Err)
}

fn remove_copy(directory: &Path) -> Result<(), ConflistError> {
    let path = directory.join(OWN_FILE);
    if path.exists() { fs::remove_file(&path).map_err(|cause| ConflistError::Io { path, cause }) } else { Ok(()) }
}

/// Returns the names of the other plugins in the configuration that the runtime uses.
pub(super) fn other_plugins(directory: &Path) -> Result<Vec<String>, ConflistError> {
    Ok(names(&read_chain(&first_file(directory)?)?).filter(|name| *name != NAME).map(str::to_owned).collect())
}

/// Reads a configuration in the form of a `.conflist`.
fn read_chain(path: &Path) -> Result<Value, ConflistError> {
    let text = fs::read(path).map_err(|cause| ConflistError::Io { path: path.to_owned(), cause })?;
    let found: Value =
        serde_json::from_slice(&text).map_err(|cause| ConflistError::Invalid { path: path.to_owned(), cause })?;
    if is_list(path) {
        return Ok(found);
    }
    let version = found.get("cniVersion").and_then(Value::as_str).filter(|version| VERSIONS.contains(version));
    let version = version.ok_or_else(|| ConflistError::NoChain(path.to_owned()))?;
    Ok(json!({ "cniVersion": version, "name": found.get("name"), "plugins": [found] }))
}

fn is_list(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "conflist")
}

fn names(chain: &Value) -> impl Iterator<Item = &str> {
    chain.get("plugins").and_then(Value::as_array).into_iter().flatten().filter_map(name_of)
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

/// Returns the configurations of others in the order of their names.
fn files(directory: &Path) -> Result<Vec<PathBuf>, ConflistError> {
    let entries = fs::read_dir(directory).map_err(|cause| ConflistError::Io { path: directory.to_owned(), cause })?;
    let is_loaded =
        |path: &PathBuf| path.extension().is_some_and(|found| EXTENSIONS.iter().any(|known| found == *known));
    let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).filter(is_loaded).collect();
    paths.retain(|path| !path.ends_with(OWN_FILE));
    paths.sort();
    Ok(paths)
}

/// Changes the plugins of a file. Returns true if they differ afterwards.
fn edit(path: &Path, change: impl FnOnce(&mut Vec<Value>)) -> Result<bool, ConflistError> {
    let failed = |cause| ConflistError::Io { path: path.to_owned(), cause };
    let no_chain = || ConflistError::NoChain(path.to_owned());
    let metadata = fs::symlink_metadata(path).map_err(failed)?;
    // Replacing a symbolic link would cut the file off from the program that maintains it.
    if !metadata.is_file() || !is_list(path) {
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
    let temporary = stage(path, &edited).map_err(failed)?;
    if fs::read(path).map_err(failed)? != text {
        return Err(ConflistError::Changed(path.to_owned()));
    }
    temporary.persist(path).map_err(|error| failed(error.error))?;
    Ok(true)
}

/// Writes a file beside `original`, with the same permissions. Its name has no extension that a runtime loads.
fn stage(original: &Path, content: &Value) -> io::Result<tempfile::NamedTempFile> {
    let mut temporary = tempfile::NamedTempFile::new_in(original.parent().unwrap_or(original))?;
    temporary.write_all(format!("{content:#}\n").as_bytes())?;
    temporary.as_file().set_permissions(fs::metadata(original)?.permissions())?;
    temporary.as_file().sync_all()?;
    Ok(temporary)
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
    fn held_pods_get_a_copy_that_follows_its_original() {
        let directory = tempfile::tempdir().unwrap();
        let add = |has_held_pods| add(directory.path(), &json!({"type": NAME}), has_held_pods);
        let original = directory.path().join("10-pods.conflist");
        let copy = directory.path().join(OWN_FILE);
        for text in [BRIDGE.to_owned(), BRIDGE.replace("1450", "9000")] {
            fs::write(&original, text).unwrap();
            assert_eq!([add(true).unwrap(), add(true).unwrap()], [true, false]);
            assert_eq!(read(&copy), read(&original));
        }
        assert!(add(false).is_ok() && !copy.exists());
        add(true).unwrap();
        fs::remove_file(&original).unwrap();
        assert!(add(true).is_err() && copy.exists());
        fs::write(&original, BRIDGE.replace("bridge", "multus")).unwrap();
        assert!(add(true).is_ok() && !copy.exists());
    }

    #[test]
    fn a_conf_is_converted_in_the_copy() {
        let directory = tempfile::tempdir().unwrap();
        let ptp = json!({"cniVersion": "0.3.1", "name": "pods", "type": "ptp"});
        fs::write(directory.path().join("10-pods.conf"), ptp.to_string()).unwrap();
        add(directory.path(), &json!({"type": NAME}), false).unwrap();
        let expected = json!({"cniVersion": "0.3.1", "name": "pods", "plugins": [ptp, {"type": NAME}]});
        assert_eq!(read(&directory.path().join(OWN_FILE)), expected);
        remove(directory.path()).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_entry_is_added_once_to_the_first_file_and_removed_from_all() {
        let directory = tempfile::tempdir().unwrap();
        let add = |socket: &str| add(directory.path(), &json!({"type": NAME, "socket": socket}), false).unwrap();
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
            let add = || add(directory.path(), &json!({"type": NAME}), true);
            assert!(matches!(add(), Err(ConflistError::Empty(_))));
            fs::write(directory.path().join(name), text).unwrap();
            std::os::unix::fs::symlink(name, directory.path().join("20.conflist")).unwrap();
            assert!(matches!(add(), Err(ConflistError::NoChain(_) | ConflistError::Invalid { .. })), "{name}");
            assert_eq!(fs::read_to_string(directory.path().join(name)).unwrap(), text);
        }
    }
}
