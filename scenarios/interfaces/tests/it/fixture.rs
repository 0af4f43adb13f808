//! A workspace with the crates `a` and `b`.

use std::fs;

use isthmus_interfaces::{Cause, Interface, breaks, list};

pub const A: &str = "libs/a/src/lib.rs";
pub const B: &str = "libs/b/src/lib.rs";

/// Lists the workspace with these files. The list passes through its text, as the list of a release does.
pub fn workspace(files: &[(&str, &str)]) -> anyhow::Result<Interface> {
    let root = tempfile::tempdir()?;
    let manifests = [
        ("Cargo.toml", "[workspace]\nmembers = [\"libs/*\"]"),
        ("libs/a/Cargo.toml", "name = \"a\""),
        ("libs/b/Cargo.toml", "name = \"b\""),
    ];
    for (name, text) in manifests.iter().chain(files) {
        let file = root.path().join(name);
        fs::create_dir_all(file.parent().unwrap())?;
        fs::write(file, text)?;
    }
    list(root.path())?.to_string().parse()
}

pub fn library(source: &str) -> Interface {
    workspace(&[(A, source)]).unwrap()
}

pub fn schema(text: &str) -> Interface {
    let text = format!("syntax = \"proto3\"; package p; {text}");
    workspace(&[(A, "tonic::include_proto!(\"p\");"), ("libs/a/proto/p.proto", &text)]).unwrap()
}

pub fn causes(old: &Interface, new: &Interface) -> Vec<Cause> {
    breaks(old, &[], new).iter().inspect(|found| println!("{found}")).map(|found| found.cause).collect()
}
