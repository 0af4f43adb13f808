//! Checks names that appear in no JSON: signing contexts, ALPN ids, headers, files, routes, and Kubernetes objects and
//! annotations.

use std::path::Path;

/// Appends the source of a directory, without tests and comments.
fn read_source(folder: &Path, text: &mut String) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        if path.is_dir() {
            read_source(&path, text);
        } else if path.extension().is_some_and(|end| end == "rs") && name != "tests.rs" {
            let source = std::fs::read_to_string(&path).expect("code is text");
            let source = source.split("#[cfg(test)]").next().unwrap_or_default();
            text.extend(source.lines().filter(|line| !line.trim_start().starts_with("//")));
        }
    }
}

#[test]
fn names_in_the_golden_file_are_in_the_source() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let mut text = String::new();
    for folder in [".", "libs", "cli"] {
        for entry in std::fs::read_dir(root.join(folder)).expect("a folder of crates").flatten() {
            read_source(&entry.path().join("src"), &mut text);
        }
    }
    let golden = include_str!("../../formats/golden/literals.txt").lines().filter(|line| !line.starts_with('#'));
    let gone: Vec<_> = golden.filter(|name| !text.contains(&format!("\"{name}\""))).collect();
    assert!(
        gone.is_empty(),
        "{gone:?} are no longer in the source, but other releases or users rely on these names. Restore them, or remove them \
         from formats/golden/literals.txt if nothing needs them"
    );
}
