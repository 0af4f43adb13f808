//! Compares an interface with a released interface.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::interface::{Entry, Interface, Members, UNEXPORTED, replace_paths, unexported_name};

/// A change that stops a program from compiling, or that would bind later releases. It prints as the item, the cause and the remedy.
#[derive(Debug)]
#[non_exhaustive]
pub struct Break {
    /// The path of the item.
    pub item: String,
    /// The kind of the change.
    pub cause: Cause,
    detail: String,
}

/// The kinds of breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// A path, field, variant, method or implementation is gone.
    Lost,
    /// A type or a signature differs.
    Changed,
    /// An exhaustive type has a new field or variant.
    Grown,
    /// An exhaustive type has got a private field or `#[non_exhaustive]`.
    NoLongerExhaustive,
    /// A trait demands more of its implementations.
    Required,
    /// A new type is exhaustive, so its next field or variant would be a break.
    CannotGrow,
    /// A component has a new public item without a stated reason.
    NewInComponent,
    /// A new signature has a type of a library that often changes, without a stated reason.
    LibraryType,
    /// The list of additions names something that needs no reason.
    NeedlessReason,
}

impl Break {
    pub(crate) fn new(item: &str, cause: Cause, detail: impl Into<String>) -> Self {
        Self { item: item.to_owned(), cause, detail: detail.into() }
    }
}

impl fmt::Display for Break {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = match self.cause {
            Cause::Lost => "Keep it. After a move or a rename, leave a `pub use` or a forwarding function",
            Cause::Changed => "Keep the released form in `compat`, and give the current form another name",
            Cause::Grown | Cause::NoLongerExhaustive => {
                "Literals and matches stop compiling. Give the type a successor (CONTRIBUTING.md, Compatibility)"
            }
            Cause::Required => "Give the item a default, or put it into a new trait",
            Cause::CannotGrow => "Add #[non_exhaustive] or a private field, or make the type pub(crate)",
            Cause::NewInComponent | Cause::LibraryType => {
                "Make it private, or move it to a hidden module `internal`. If users need it, say why in \
                 scenarios/interfaces/released/additions.txt"
            }
            Cause::NeedlessReason => "Remove its line from scenarios/interfaces/released/additions.txt",
        };
        write!(f, "{}: {}. {remedy}.", self.item, self.detail)
    }
}

struct Comparison {
    /// For each current path, the name of its item in the current list.
    names: BTreeMap<String, String>,
    found: Vec<Break>,
}

/// Returns the breaks of `current`. It must also have the paths `restored`, whose types do not count as new.
#[must_use]
pub fn breaks(released: &Interface, restored: &[&str], current: &Interface) -> Vec<Break> {
    let mut comparison = Comparison { names: names(current), found: Vec::new() };
    let mut known = BTreeSet::new();
    for (name, old) in &released.items {
        comparison.paths(name, old, current);
        // A type without a public path may move to another crate.
        if let Some(ending) = name.find(UNEXPORTED).and_then(|start| name.get(start..))
            && !current.items.contains_key(name)
            && let Some(moved) = current.items.keys().find(|other| other.ends_with(ending))
        {
            comparison.names.insert(name.clone(), moved.clone());
        }
    }
    for (name, old) in &released.items {
        if let Some((new_name, new)) = comparison.names.get(name).and_then(|name| current.items.get_key_value(name)) {
            known.insert(new_name.clone());
            comparison.item(name, old, new);
        }
    }
    let paths = current.paths();
    for &path in restored {
        known.extend(comparison.names.get(path).cloned());
        if !paths.contains(path) {
            comparison.report(path, Cause::Lost, "this path of an earlier release is gone");
        }
    }
    for (name, new) in &current.items {
        if new.members.contains_key("exhaustive") && !known.contains(name) && !name.contains(UNEXPORTED) {
            comparison.report(name, Cause::CannotGrow, format!("this new {} could not grow later", new.kind));
        }
    }
    comparison.found
}

fn names(interface: &Interface) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for (name, entry) in &interface.items {
        for path in entry.paths(name) {
            names.insert(path.clone(), name.clone());
            // The release may not have exported this type yet.
            names.entry(unexported_name(path)).or_insert_with(|| name.clone());
        }
    }
    names
}

impl Comparison {
    fn report(&mut self, item: &str, cause: Cause, detail: impl Into<String>) {
        self.found.push(Break::new(item, cause, detail));
    }

    fn paths(&mut self, name: &String, old: &Entry, current: &Interface) {
        let paths = || old.paths(name).filter(|path| !path.contains(UNEXPORTED));
        let survivor = paths().find_map(|path| self.names.get(path)).cloned();
        for path in paths() {
            let Some(target) = self.names.get(path) else {
                self.report(path, Cause::Lost, format!("this path of a released {} is gone", old.kind));
                continue;
            };
            if survivor.as_ref() == Some(target) {
                continue;
            }
            // A function or module can be doubled, but a program may pass a type from one path to the other.
            if matches!(old.kind.as_str(), "struct" | "enum" | "trait") {
                self.report(path, Cause::Changed, format!("this is no longer the same {} as {name}", old.kind));
            } else if let Some(new) = current.items.get(target) {
                self.item(path, old, new);
            }
        }
        // One lost path is one break, and not a change of every signature that names the type.
        self.names.extend(survivor.map(|survivor| (name.clone(), survivor)));
    }

    fn item(&mut self, name: &str, old: &Entry, new: &Entry) {
        if old.kind != new.kind {
            return self.report(name, Cause::Changed, format!("this was `{}`, and is `{}`", old.kind, new.kind));
        }
        let respell = |text: &str| replace_paths(text, |path| self.names.get(path).cloned());
        let old: Members = old.members.iter().map(|(member, was)| (respell(member), respell(was))).collect();
        for (member, was) in &old {
            match (split(member), new.members.get(member)) {
                (_, Some(is)) if is == was => {}
                (_, Some(is)) => self.report(name, Cause::Changed, format!("`{member}` was `{was}`, and is `{is}`")),
                // No program can call `drop` itself, and an item that gains a default breaks no implementation.
                (("required", _) | ("impl", "Drop"), None) => {}
                (("exhaustive", ""), None) => {
                    self.report(name, Cause::NoLongerExhaustive, "it has got a private field or #[non_exhaustive]");
                }
                (("exhaustive", variant), None) => {
                    // A variant that is gone, or that has another shape, has a report of its own.
                    let variant = format!("variant {variant}");
                    if new.members.get(&variant) == old.get(&variant) {
                        self.report(name, Cause::NoLongerExhaustive, format!("`{variant}` has got #[non_exhaustive]"));
                    }
                }
                (_, None) => self.report(name, Cause::Lost, format!("`{member}` is gone")),
            }
        }
        for (member, is) in new.members.iter().filter(|(member, _)| !old.contains_key(*member)) {
            match split(member) {
                ("signature", _) => {
                    self.report(name, Cause::Changed, format!("it has new parameters or bounds `{is}`"))
                }
                ("impl", "Drop") if old.keys().any(|member| member.starts_with("field ")) => {
                    self.report(name, Cause::Changed, "it implements Drop, so its fields can no longer be moved out");
                }
                ("required", item) => self.report(name, Cause::Required, format!("implementations now need `{item}`")),
                ("field" | "variant", added) => {
                    let marker = added.split_once('.').map(|(variant, _)| format!("exhaustive {variant}"));
                    if old.contains_key(marker.as_deref().unwrap_or("exhaustive")) {
                        self.report(name, Cause::Grown, format!("`{member}` is new in a released exhaustive type"));
                    }
                }
                _ => {}
            }
        }
    }
}

/// Divides a member into its kind and its name.
fn split(member: &str) -> (&str, &str) {
    member.split_once(' ').unwrap_or((member, ""))
}
