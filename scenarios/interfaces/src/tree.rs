//! The modules of all crates, and what each name means in them.
//!
//! An item's id is the path of its definition, whether or not that path is public. An item of another project has the
//! path by which it is imported, and no definition here.

use std::collections::{BTreeMap, BTreeSet};

use syn::{Item, ItemImpl, Type};

use crate::attributes::is_public;

use crate::interface::crate_of;

/// One `use` imports a type or module, a function and a macro of the same name. These endings tell them apart.
const NAMESPACES: [&str; 3] = ["", "()", "!"];

#[derive(Default)]
pub(crate) struct Tree {
    pub modules: BTreeMap<String, Module>,
    pub definitions: BTreeMap<String, Definition>,
}

#[derive(Default)]
pub(crate) struct Module {
    /// The names that the module defines, each with whether it is `pub`.
    pub names: BTreeMap<String, bool>,
    pub imports: BTreeMap<String, Vec<Import>>,
    pub globs: Vec<Import>,
    pub impls: Vec<ItemImpl>,
}

pub(crate) struct Import {
    pub path: Vec<String>,
    pub is_public: bool,
}

pub(crate) struct Definition {
    pub module: String,
    pub item: Item,
}

struct Binding {
    id: String,
    is_public: bool,
}

pub(crate) fn segments(path: &syn::Path) -> Vec<String> {
    let root = path.leading_colon.map(|_| String::new());
    root.into_iter().chain(path.segments.iter().map(|segment| segment.ident.to_string())).collect()
}

impl Tree {
    /// Returns the id of the type, trait or constant that `path` names in `module`.
    pub fn resolve(&self, module: &str, path: &[String]) -> String {
        let id = self.follow(module, path, "", &mut Vec::new());
        self.behind_alias(id.unwrap_or_else(|| path.join("::")))
    }

    /// Returns the names that other crates find in `module`, each with its id.
    pub fn exports(&self, module: &str) -> BTreeMap<String, String> {
        let export = |name: String| {
            let binding = self.lookup(module, &name, &mut Vec::new())?;
            binding.is_public.then(|| (name, self.exported_as(binding.id)))
        };
        self.candidates(module, &mut BTreeSet::new()).into_iter().filter_map(export).collect()
    }

    fn candidates(&self, id: &str, seen: &mut BTreeSet<String>) -> BTreeSet<String> {
        let Some(module) = self.modules.get(id).filter(|_| seen.insert(id.to_owned())) else {
            return BTreeSet::new();
        };
        let mut names: BTreeSet<String> = module.names.keys().cloned().collect();
        for (name, imports) in &module.imports {
            if imports.iter().any(|import| import.is_public) {
                names.extend(NAMESPACES.map(|ending| format!("{name}{ending}")));
            }
        }
        for glob in module.globs.iter().filter(|glob| glob.is_public) {
            names.extend(self.candidates(&self.resolve(id, &glob.path), seen));
        }
        names
    }

    /// An alias does not replace an enum or a tuple struct, because it offers neither `use Old::Variant` nor `Old(field)`.
    fn exported_as(&self, id: String) -> String {
        let target = self.behind_alias(id.clone());
        let has_constructors = match self.definitions.get(&target).map(|definition| &definition.item) {
            Some(Item::Enum(_)) => true,
            Some(Item::Struct(item)) => {
                !matches!(item.fields, syn::Fields::Named(_)) && item.fields.iter().all(|field| is_public(&field.vis))
            }
            _ => false,
        };
        if has_constructors { id } else { target }
    }

    /// `type Old = New;` counts as a re-export if `New` is one of our types.
    fn behind_alias(&self, id: String) -> String {
        if let Some(Definition { module, item: Item::Type(alias) }) = self.definitions.get(&id)
            && let Type::Path(target) = &*alias.ty
            && target.path.segments.iter().all(|segment| segment.arguments.is_none())
        {
            let target = self.resolve(module, &segments(&target.path));
            if self.definitions.contains_key(&target) {
                return target;
            }
        }
        id
    }

    fn follow(&self, module: &str, path: &[String], ending: &str, open: &mut Vec<String>) -> Option<String> {
        let mut at = module.to_owned();
        for (index, segment) in path.iter().enumerate() {
            let ending = if index + 1 == path.len() { ending } else { "" };
            let name = format!("{segment}{ending}");
            at = match name.as_str() {
                "" => String::new(),
                "crate" => crate_of(module).to_owned(),
                "self" => at,
                "super" => at.rsplit_once("::")?.0.to_owned(),
                _ => match self.lookup(&at, &name, open) {
                    // `use anyhow::anyhow` imports a macro, which does not hide the crate of the same name.
                    Some(binding) if index == 0 && path.len() > 1 && binding.id == format!("{name}::{name}") => name,
                    Some(binding) => binding.id,
                    // The kind of a foreign item is unknown, so the item is listed once, without an ending.
                    None if !ending.is_empty() => return None,
                    None if index == 0 || at.is_empty() => name,
                    None if self.modules.contains_key(&at) => return None,
                    None => format!("{at}::{name}"),
                },
            };
        }
        Some(at)
    }

    /// `open` holds the lookups in progress, because imports can lead in a circle.
    fn lookup(&self, id: &str, name: &str, open: &mut Vec<String>) -> Option<Binding> {
        let module = self.modules.get(id)?;
        let path = format!("{id}::{name}");
        if let Some(&is_public) = module.names.get(name) {
            return Some(Binding { id: path, is_public });
        }
        if open.contains(&path) {
            return None;
        }
        open.push(path);
        let (stem, ending) = name.split_at(name.find(['(', '!']).unwrap_or(name.len()));
        let imported = module.imports.get(stem).into_iter().flatten().find_map(|import| {
            Some(Binding { id: self.follow(id, &import.path, ending, open)?, is_public: import.is_public })
        });
        let binding = imported.or_else(|| {
            let found = module.globs.iter().filter_map(|glob| {
                let source = self.follow(id, &glob.path, "", open)?;
                let binding = self.lookup(&source, name, open)?;
                let is_visible = binding.is_public || crate_of(&source) == crate_of(id);
                is_visible.then_some(Binding { id: binding.id, is_public: binding.is_public && glob.is_public })
            });
            found.max_by_key(|binding| binding.is_public)
        });
        open.pop();
        binding
    }
}
