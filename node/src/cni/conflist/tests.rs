//! What the agent makes of the configurations that nodes have.

use std::os::unix::fs::PermissionsExt;

use super::*;

const BRIDGE: &str = r#"{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "mtu": 1450}]}"#;

fn read(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

#[test]
fn held_pods_get_a_copy_that_follows_its_original() {
    let directory = tempfile::tempdir().unwrap();
    let add = |has_held_pods| add(directory.path(), "/net.d".as_ref(), &json!({"type": NAME}), has_held_pods);
    let original = directory.path().join("10-pods.conflist");
    let copy = directory.path().join(COPY);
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
    add(directory.path(), "/net.d".as_ref(), &json!({"type": NAME}), false).unwrap();
    let expected = json!({"cniVersion": "0.3.1", "name": "pods", "plugins": [ptp, {"type": NAME}]});
    assert_eq!(read(&directory.path().join(COPY)), expected);
    remove(directory.path()).unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn the_entry_is_added_once_to_the_first_file_and_removed_from_all() {
    let directory = tempfile::tempdir().unwrap();
    let add = |socket: &str| {
        add(directory.path(), "/net.d".as_ref(), &json!({"type": NAME, "socket": socket}), false).unwrap()
    };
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
    for (name, text) in [("10.conf", r#"{"type": "bridge"}"#), ("10.conflist", r#"{"plugins": ["#), ("link", BRIDGE)] {
        let directory = tempfile::tempdir().unwrap();
        let add = || add(directory.path(), "/net.d".as_ref(), &json!({"type": NAME}), true);
        assert!(matches!(add(), Err(ConflistError::Empty(_))));
        fs::write(directory.path().join(name), text).unwrap();
        std::os::unix::fs::symlink(name, directory.path().join("20.conflist")).unwrap();
        assert!(matches!(add(), Err(ConflistError::NoChain(_) | ConflistError::Invalid { .. })), "{name}");
        assert_eq!(fs::read_to_string(directory.path().join(name)).unwrap(), text);
    }
}

#[test]
fn held_pods_beside_multus_get_a_wrapper_that_multus_overlooks() {
    let directory = tempfile::tempdir().unwrap();
    let add = |has_held_pods| add(directory.path(), "/net.d".as_ref(), &json!({"type": NAME}), has_held_pods);
    let original = directory.path().join("00-multus.conf");
    let ports = json!({"portMappings": true});
    let multus = json!({"cniVersion": "0.3.1", "name": "pods", "type": "multus", "capabilities": ports});
    fs::write(&original, multus.to_string()).unwrap();
    assert_eq!([add(true).unwrap(), add(true).unwrap()], [true, false]);
    let wrapper = directory.path().join(WRAPPER);
    let expected =
        json!({"cniVersion": "0.3.1", "name": "pods", "type": WRAPPER_NAME, "capabilities": ports, "wraps": "/net.d"});
    assert_eq!(read(&wrapper), expected);
    assert_eq!(other_plugins(directory.path()).unwrap(), [multus]);
    assert!(add(false).is_err() && !wrapper.exists());

    add(true).unwrap();
    fs::remove_file(&original).unwrap();
    assert!(add(true).is_err() && wrapper.exists(), "Multus deletes its file when the node shuts down");
    fs::write(directory.path().join("10-pods.conflist"), BRIDGE).unwrap();
    assert!(add(true).is_ok() && wrapper.exists() && !directory.path().join(COPY).exists());
    remove(directory.path()).unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}
