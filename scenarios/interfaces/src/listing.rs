//! Finds the items that other crates can reach, and names each by one of its public paths.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{
    interface::{Entry, Interface, Members, crate_of, replace_paths, unexported_name},
    members::Description,
    signature::Scope,
    sources,
    tree::Tree,
};

/// The public paths of each id.
type Paths = BTreeMap<String, BTreeSet<String>>;

/// Lists the interface of the workspace at `root`. Fails if a source cannot be read, or calls an unknown macro.
pub fn list(root: &Path) -> anyhow::Result<Interface> {
    let tree = sources::read(root)?;
    let mut paths = Paths::new();
    for name in tree.modules.keys().filter(|id| !id.contains("::")) {
        collect_paths(&tree, name, name, &[], &mut paths);
    }
    let mut blocks = blocks_by_owner(&tree);
    let mut interface = Interface::default();
    let mut listed = BTreeSet::new();
    let mut ahead: Vec<String> = paths.keys().cloned().collect();
    while let Some(id) = ahead.pop() {
        if !listed.insert(id.clone()) {
            continue;
        }
        let (kind, members) = describe(&tree, &id);
        let name = name_of(&id, &paths);
        let other_paths = paths.get(&id).into_iter().flatten().filter(|path| **path != name).cloned().collect();
        let entry = Entry { kind: kind.to_owned(), other_paths, members: Members::new() };
        let entry = interface.items.entry(name).or_insert(entry);
        let mut public_name = |mentioned: &str| {
            tree.definitions.get(mentioned)?;
            // A program can use a type that a function returns, even if the type has no public path.
            ahead.push(mentioned.to_owned());
            Some(if mentioned == id { "Self".to_owned() } else { name_of(mentioned, &paths) })
        };
        for (member, signature) in members.into_iter().chain(blocks.remove(&id).into_iter().flatten()) {
            let member = replace_paths(&member, &mut public_name);
            let signature = replace_paths(&signature, &mut public_name);
            // `impl Type<A>` and `impl Type<B>` can each have a method of the same name.
            let slot = entry.members.entry(member.trim_end_matches(" for Self").to_owned());
            slot.and_modify(|known| known.push_str(&signature)).or_insert(signature);
        }
    }
    Ok(interface)
}

fn collect_paths(tree: &Tree, id: &str, path: &str, parents: &[&str], paths: &mut Paths) {
    paths.entry(id.to_owned()).or_default().insert(path.to_owned());
    // A module that re-exports its parent has endless paths.
    if !parents.contains(&id) {
        for (name, child) in tree.exports(id) {
            collect_paths(tree, &child, &format!("{path}::{name}"), &[parents, &[id]].concat(), paths);
        }
    }
}

/// Returns the shortest path in the crate that defines the item.
fn name_of(id: &str, paths: &Paths) -> String {
    let paths = paths.get(id).into_iter().flatten();
    let best = paths.min_by_key(|path| (crate_of(path) != crate_of(id), path.matches("::").count()));
    best.cloned().unwrap_or_else(|| unexported_name(id))
}

fn describe(tree: &Tree, id: &str) -> (&'static str, Members) {
    match tree.definitions.get(id) {
        Some(definition) => {
            let mut description = Description::new(Scope::new(tree, &definition.module));
            (description.item(&definition.item), description.members)
        }
        None if tree.modules.contains_key(id) => ("mod", Members::new()),
        None => ("use", Members::from([("signature".to_owned(), id.to_owned())])),
    }
}

/// Gives the members of each `impl` block to the first of our items that its head names. So `impl From<Name> for String`
/// belongs to `Name`.
fn blocks_by_owner(tree: &Tree) -> BTreeMap<String, Vec<(String, String)>> {
    let is_public = |id: &String| {
        id.rsplit_once("::").and_then(|(module, name)| tree.modules.get(module)?.names.get(name)) == Some(&true)
    };
    let mut blocks: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for (id, module) in &tree.modules {
        for block in &module.impls {
            let mut description = Description::new(Scope::new(tree, id));
            let mut named = Vec::new();
            replace_paths(&description.block(block), |path| {
                named.extend(tree.definitions.contains_key(path).then(|| path.to_owned()));
                None
            });
            if let Some(owner) = named.first().filter(|_| named.iter().all(is_public)) {
                blocks.entry(owner.clone()).or_default().extend(description.members);
            }
        }
    }
    blocks
}
