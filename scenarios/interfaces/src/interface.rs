//! The list of an interface, and its text.
//!
//! An item begins with its kind and its path, and its other lines are indented. A function's name ends in `()` and a
//! macro's name in `!`, because a module can have the same name.
//!
//! ```text
//! struct isthmus_types::Port
//!  also isthmus_mesh::Port
//!  traits Clone Debug
//!  exhaustive
//!  field number = u16
//!  item new() = fn(u16)->Self
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use anyhow::Context;

/// Stands in place of the modules in the name of a type that signatures contain, but that has no public path.
pub(crate) const UNEXPORTED: &str = "::_::";

/// The members of an item, such as `field number`, each with its signature, which can be empty.
pub(crate) type Members = BTreeMap<String, String>;

/// The public items of all library crates of a checkout.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Interface {
    /// The items, by the path that signatures use for them.
    pub(crate) items: BTreeMap<String, Entry>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub kind: String,
    pub other_paths: BTreeSet<String>,
    pub members: Members,
}

impl Entry {
    /// Returns all paths of the entry that is listed as `name`.
    pub fn paths<'a>(&'a self, name: &'a String) -> impl Iterator<Item = &'a String> {
        [name].into_iter().chain(&self.other_paths)
    }
}

impl Interface {
    /// Returns all public paths, including those of methods and associated constants.
    #[must_use]
    pub fn paths(&self) -> BTreeSet<String> {
        let mut paths = BTreeSet::new();
        for (name, entry) in self.items.iter().filter(|(name, _)| !name.contains(UNEXPORTED)) {
            for path in entry.paths(name) {
                let associated = entry.members.keys().filter_map(|member| member.strip_prefix("item "));
                paths.extend(associated.map(|member| format!("{path}::{member}")));
                paths.insert(path.clone());
            }
        }
        paths
    }
}

/// Returns the name that the item at `path` has if it is not exported.
pub(crate) fn unexported_name(path: &str) -> String {
    let name = path.rsplit("::").next().unwrap_or(path);
    format!("{}{UNEXPORTED}{name}", crate_of(path))
}

pub(crate) fn crate_of(path: &str) -> &str {
    path.split("::").next().unwrap_or(path)
}

/// Replaces each word or path in `text` for which `replacement` returns something.
pub(crate) fn replace_paths(text: &str, mut replacement: impl FnMut(&str) -> Option<String>) -> String {
    let ends_path = |character: char| !character.is_alphanumeric() && !"_:".contains(character);
    let mut replaced = String::new();
    for piece in text.split_inclusive(ends_path) {
        let (path, rest) = piece.split_at(piece.trim_end_matches(ends_path).len());
        replaced.push_str(replacement(path).as_deref().unwrap_or(path));
        replaced.push_str(rest);
    }
    replaced
}

impl fmt::Display for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, entry) in &self.items {
            writeln!(f, "{} {name}", entry.kind)?;
            for path in &entry.other_paths {
                writeln!(f, " also {path}")?;
            }
            let mut traits = Vec::new();
            for (member, signature) in &entry.members {
                match member.strip_prefix("impl ") {
                    _ if !signature.is_empty() => writeln!(f, " {member} = {signature}")?,
                    Some(name) if !name.contains(' ') => traits.push(name),
                    _ => writeln!(f, " {member}")?,
                }
            }
            if !traits.is_empty() {
                writeln!(f, " traits {}", traits.join(" "))?;
            }
        }
        Ok(())
    }
}

impl FromStr for Interface {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let mut items: Vec<(String, Entry)> = Vec::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let damaged = || format!("the list of the interface is damaged at {line:?}; restore it from git");
            let Some(line) = line.strip_prefix(' ') else {
                let (kind, name) = line.split_once(' ').with_context(damaged)?;
                items.push((name.to_owned(), Entry { kind: kind.to_owned(), ..Entry::default() }));
                continue;
            };
            let (_, entry) = items.last_mut().with_context(damaged)?;
            if let Some(path) = line.strip_prefix("also ") {
                entry.other_paths.insert(path.to_owned());
            } else if let Some(traits) = line.strip_prefix("traits ") {
                entry.members.extend(traits.split(' ').map(|name| (format!("impl {name}"), String::new())));
            } else {
                let (member, signature) = line.split_once(" = ").unwrap_or((line, ""));
                entry.members.insert(member.to_owned(), signature.to_owned());
            }
        }
        Ok(Self { items: items.into_iter().collect() })
    }
}
