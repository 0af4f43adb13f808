//! Clippy refuses the use of a released form that lives in a module `compat`. These tests keep that refusal in force.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

// In two parts, so that this file does not find itself. A deprecated function of another project gets `expect` instead.
const ALLOWANCE: &str = concat!("allow(", "deprecated");
const EXPECTATION_UNDER_CLIPPY: &str = concat!("clippy, ", "expect(", "deprecated");
const MARK: &str = concat!("#![cfg_attr(clippy, ", "deprecated");

/// Returns each Rust file of the checkout, relative to its root, with its text.
fn sources() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut sources = Vec::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let entry = entry.unwrap();
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type().unwrap().is_dir() {
                // Cargo marks its folders as caches. Their name would not do, because a module is called `target` too.
                let is_cache = path.join("CACHEDIR.TAG").exists() || path == root.join("target");
                if !is_cache && !name.starts_with('.') && name != "node_modules" {
                    folders.push(path);
                }
            } else if name.ends_with(".rs") {
                sources.push((path.strip_prefix(&root).unwrap().to_owned(), fs::read_to_string(&path).unwrap()));
            }
        }
    }
    assert!(sources.len() > 100, "only {} sources were found below {}", sources.len(), root.display());
    sources
}

fn has_part(file: &Path, name: &str) -> bool {
    file.with_extension("").components().any(|part| part == Component::Normal(name.as_ref()))
}

/// Returns true if the first statement of `text`, after its attributes, is a re-export.
fn is_re_export(text: &str) -> bool {
    let statement = text.split(';').next().unwrap_or(text);
    let first_line = statement.lines().map(str::trim).find(|line| !line.starts_with("#["));
    first_line.is_some_and(|line| line.starts_with("pub use "))
}

#[test]
fn only_compat_modules_their_re_exports_and_their_tests_allow_old_forms() {
    let mut misplaced = Vec::new();
    for (file, text) in sources().iter().filter(|(file, _)| !has_part(file, "compat")) {
        let lines: Vec<&str> = text.lines().collect();
        for (index, line) in lines.iter().enumerate() {
            if line.contains(ALLOWANCE) && !is_re_export(&lines[index..].join("\n")) {
                misplaced.push(format!("{}:{}", file.display(), index + 1));
            }
        }
    }
    assert!(misplaced.is_empty(), "use the current form in place of the old form at {misplaced:#?}");
}

#[test]
fn only_one_released_type_in_use_names_an_old_form() {
    let naming = sources().into_iter().filter(|(_, text)| text.contains(EXPECTATION_UNDER_CLIPPY));
    let files: Vec<PathBuf> = naming.map(|(file, _)| file).collect();
    // The variant `Input::Observe` must keep its type. Only `compat` handles that variant.
    assert_eq!(files, [Path::new("control/src/reconciler/input.rs")]);
}

#[test]
fn every_compat_module_is_marked_and_nothing_else() {
    for (file, text) in sources().iter().filter(|(file, _)| !has_part(file, "tests")) {
        let is_compat_module = file.ends_with("compat.rs");
        assert_eq!(text.contains(MARK), is_compat_module, "{}: `{MARK})]` begins each compat.rs", file.display());
    }
}
