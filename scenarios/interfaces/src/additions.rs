//! Finds new public items that a release would have to keep for good, and that therefore need a stated reason.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};

use crate::{
    breaks::{Break, Cause},
    interface::{Entry, Interface, crate_of, replace_paths},
};

/// Programs only start these crates, so nothing else in them has to be public.
const COMPONENTS: [&str; 6] =
    ["isthmus_benches", "isthmus_control", "isthmus_federation", "isthmus_gateway", "isthmus_node", "isthmus_proxy"];

/// These libraries often change their major version, which a type of theirs in a released signature would forbid.
const CHANGING_LIBRARIES: [&str; 8] =
    ["axum", "kube", "openraft", "prometheus", "quinn", "quinn_proto", "rustls", "tonic"];

/// A path or a member that the release does not have.
struct Addition {
    path: String,
    /// All text in which the addition names types.
    signature: String,
    /// False for a variant or an implementation of a trait, which cannot be more private than its type.
    could_be_private: bool,
}

/// Returns the additions of `current` that need a reason and have none, and the reasons that nothing needs.
///
/// Each line of `reasons` is a path, a space and the reason, or a comment that begins with `#`.
pub fn unexplained_additions(released: &Interface, current: &Interface, reasons: &str) -> Result<Vec<Break>> {
    let explained = explained_paths(reasons)?;
    let mut needing_a_reason = BTreeMap::new();
    for addition in additions(released, current) {
        if let Some(library) = changing_library(&addition.signature) {
            let detail = format!("this new signature has a type of {library}");
            needing_a_reason.insert(addition.path, (Cause::LibraryType, detail));
        } else if addition.could_be_private && COMPONENTS.contains(&crate_of(&addition.path)) {
            let detail = "this is a new public item of a component".to_owned();
            needing_a_reason.entry(addition.path).or_insert((Cause::NewInComponent, detail));
        }
    }

    let mut found = Vec::new();
    for path in explained.iter().filter(|path| !needing_a_reason.contains_key(**path)) {
        found.push(Break::new(path, Cause::NeedlessReason, "this has a reason, but is no new item that needs one"));
    }
    for (path, (cause, detail)) in needing_a_reason {
        if !explained.contains(path.as_str()) {
            found.push(Break::new(&path, cause, detail));
        }
    }
    Ok(found)
}

fn explained_paths(reasons: &str) -> Result<BTreeSet<&str>> {
    let lines = reasons.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let (path, _reason) = line
                .split_once(' ')
                .with_context(|| format!("the addition {line} has no reason; write it behind the path"))?;
            Ok(path)
        })
        .collect()
}

fn additions(released: &Interface, current: &Interface) -> Vec<Addition> {
    let mut released_entries: BTreeMap<&String, &Entry> = BTreeMap::new();
    for (name, entry) in &released.items {
        released_entries.extend(entry.paths(name).map(|path| (path, entry)));
    }

    let mut additions = Vec::new();
    for (name, entry) in &current.items {
        let Some(old) = entry.paths(name).find_map(|path| released_entries.get(path)) else {
            let signature = entry.members.iter().map(|(member, signature)| format!("{member} {signature} ")).collect();
            additions.push(Addition { path: name.clone(), signature, could_be_private: true });
            continue;
        };
        for path in entry.paths(name).filter(|path| !released_entries.contains_key(path)) {
            additions.push(Addition { path: path.clone(), signature: String::new(), could_be_private: true });
        }
        for (member, signature) in entry.members.iter().filter(|(member, _)| !old.members.contains_key(*member)) {
            additions.push(added_member(name, member, signature));
        }
    }
    additions
}

fn added_member(owner: &str, member: &str, signature: &str) -> Addition {
    let signature = format!("{member} {signature}");
    match member.split_once(' ') {
        // The field of a variant is named `Variant.field`, and is as public as its variant.
        Some(("item" | "field", name)) => {
            Addition { path: format!("{owner}::{name}"), signature, could_be_private: !name.contains('.') }
        }
        _ => Addition { path: owner.to_owned(), signature, could_be_private: false },
    }
}

fn changing_library(signature: &str) -> Option<&'static str> {
    let mut found = None;
    replace_paths(signature, |path| {
        let library = path.split_once("::")?.0;
        found = found.or(CHANGING_LIBRARIES.into_iter().find(|changing| *changing == library));
        None
    });
    found
}
