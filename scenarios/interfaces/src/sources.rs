//! Reads the library crates of a workspace as a build for Linux sees them, without their tests.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::{Item, ItemMacro, ItemMod, LitStr, UseTree};

use crate::{
    attributes::{self, has, is_built, is_hidden, is_public},
    interface::crate_of,
    macros::Macros,
    protobuf,
    tree::{Definition, Import, Module, Tree},
};

/// What a module of this name hides from the documentation serves the other crates of Isthmus, and is not offered.
const INTERNAL: &str = "internal";

#[derive(Clone)]
struct Place {
    module: String,
    /// The folder with the files of the module's children.
    folder: PathBuf,
    /// The folder with the crate's manifest.
    package: PathBuf,
}

impl Place {
    fn is_internal(&self) -> bool {
        self.module.split("::").any(|name| name == INTERNAL)
    }
}

#[derive(Default)]
struct Reader {
    tree: Tree,
    macros: Macros,
    /// Calls of macros wait until the definitions of all crates are read.
    calls: Vec<(Place, syn::Macro)>,
}

pub(crate) fn read(root: &Path) -> Result<Tree> {
    let mut reader = Reader::default();
    for package in packages(root)? {
        let file = package.join("src/lib.rs");
        if !file.exists() {
            continue;
        }
        let manifest = read_text(&package.join("Cargo.toml"))?;
        let name = manifest.lines().find_map(|line| line.strip_prefix("name = ")?.split('"').nth(1));
        let name = name.with_context(|| format!("the manifest in {} has no line `name = …`", package.display()))?;
        if name != env!("CARGO_PKG_NAME") {
            reader.file(&Place { module: name.replace('-', "_"), folder: package.join("src"), package }, &file)?;
        }
    }
    while let Some((place, call)) = reader.calls.pop() {
        reader.expand(&place, &call).with_context(|| format!("cannot expand a macro in {}", place.module))?;
    }
    refuse_unlisted_exports(&reader.tree)?;
    Ok(reader.tree)
}

/// Fails for the re-exports whose paths cannot be listed, because their loss would go unnoticed.
fn refuse_unlisted_exports(tree: &Tree) -> Result<()> {
    for (id, module) in &tree.modules {
        let has_unnamed = module.imports.get("_").into_iter().flatten().any(|import| import.is_public);
        ensure!(!has_unnamed, "{id} has `pub use … as _`, which has no path to keep; export the item by a name");
        for glob in module.globs.iter().filter(|glob| glob.is_public) {
            let source = tree.resolve(id, &glob.path);
            ensure!(
                tree.modules.contains_key(&source),
                "{id} exports {source}::*, which is no module of the workspace; name each item"
            );
        }
    }
    Ok(())
}

pub(crate) fn read_text(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}

fn packages(root: &Path) -> Result<Vec<PathBuf>> {
    let manifest = read_text(&root.join("Cargo.toml"))?;
    let members = manifest.split_once("\nmembers = [").and_then(|(_, rest)| rest.split(']').next());
    let members = members.with_context(|| format!("the manifest in {} has no line `members = [`", root.display()))?;
    let mut packages = Vec::new();
    for member in members.split('"').skip(1).step_by(2) {
        if let Some(folder) = member.strip_suffix("/*") {
            for entry in fs::read_dir(root.join(folder))? {
                packages.push(entry?.path());
            }
        } else {
            packages.push(root.join(member));
        }
    }
    packages.sort();
    Ok(packages)
}

/// Empties the bodies of functions, because parsing them would take most of the time.
fn without_bodies(tokens: TokenStream) -> TokenStream {
    let mut follows_fn = false;
    let mut in_signature = false;
    let shortened = tokens.into_iter().map(|token| {
        // The type `fn(u8)` has no name, and no body.
        in_signature |= follows_fn && matches!(token, TokenTree::Ident(_));
        follows_fn = matches!(&token, TokenTree::Ident(word) if word == "fn");
        match &token {
            TokenTree::Punct(mark) if mark.as_char() == ';' => in_signature = false,
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                let content = if in_signature { TokenStream::new() } else { without_bodies(group.stream()) };
                in_signature = false;
                return Group::new(Delimiter::Brace, content).into();
            }
            _ => {}
        }
        token
    });
    shortened.collect()
}

impl Reader {
    fn file(&mut self, place: &Place, file: &Path) -> Result<()> {
        let tokens = read_text(file)?.parse().map_err(|error| anyhow!("cannot parse {}: {error}", file.display()))?;
        let parsed: syn::File =
            syn::parse2(without_bodies(tokens)).with_context(|| format!("cannot parse {}", file.display()))?;
        self.items(place, if is_built(&parsed.attrs) { parsed.items } else { Vec::new() })
    }

    fn module(&mut self, id: &str) -> &mut Module {
        self.tree.modules.entry(id.to_owned()).or_default()
    }

    fn items(&mut self, place: &Place, items: Vec<Item>) -> Result<()> {
        // An empty module has a path too.
        self.module(&place.module);
        for item in items.into_iter().filter(|item| is_built(attributes::of_item(item))) {
            match item {
                Item::Mod(child) => self.child(place, child)?,
                Item::Macro(item) => self.macro_item(place, item),
                // Methods have no path through their module, so their block has to be hidden itself.
                Item::Impl(block) if place.is_internal() && is_hidden(&block.attrs) => {}
                Item::Impl(block) => self.module(&place.module).impls.push(block),
                Item::Use(item) => {
                    let root = item.leading_colon.iter().map(|_| String::new()).collect();
                    import(self.module(&place.module), root, &item.tree, is_public(&item.vis));
                }
                item => self.define(&place.module, item),
            }
        }
        Ok(())
    }

    fn define(&mut self, module: &str, item: Item) {
        let (name, is_exported) = match &item {
            Item::Const(item) => (item.ident.to_string(), is_public(&item.vis)),
            Item::Enum(item) => (item.ident.to_string(), is_public(&item.vis)),
            Item::Fn(item) => (format!("{}()", item.sig.ident), is_public(&item.vis)),
            Item::Macro(ItemMacro { ident: Some(name), .. }) => (format!("{name}!"), true),
            Item::Static(item) => (item.ident.to_string(), is_public(&item.vis)),
            Item::Struct(item) => (item.ident.to_string(), is_public(&item.vis)),
            Item::Trait(item) => (item.ident.to_string(), is_public(&item.vis)),
            Item::Type(item) => (item.ident.to_string(), is_public(&item.vis)),
            _ => return,
        };
        self.tree.definitions.insert(format!("{module}::{name}"), Definition { module: module.to_owned(), item });
        self.module(module).names.insert(name, is_exported);
    }

    fn child(&mut self, parent: &Place, child: ItemMod) -> Result<()> {
        let name = child.ident.to_string();
        let place = Place {
            module: format!("{}::{name}", parent.module),
            folder: parent.folder.join(name.trim_start_matches("r#")),
            package: parent.package.clone(),
        };
        ensure!(!has(&child.attrs, "path"), "{} has #[path], which is not followed; move its file", place.module);
        let is_internal = name == INTERNAL && is_hidden(&child.attrs);
        self.module(&parent.module).names.insert(name, is_public(&child.vis) && !is_internal);
        let inner_file = place.folder.join("mod.rs");
        match child.content {
            Some((_, items)) => self.items(&place, items),
            None if inner_file.exists() => self.file(&place, &inner_file),
            None => self.file(&place, &place.folder.with_extension("rs")),
        }
    }

    fn macro_item(&mut self, place: &Place, item: ItemMacro) {
        let Some(name) = &item.ident else {
            self.calls.push((place.clone(), item.mac));
            return;
        };
        self.macros.define(&place.module, name.to_string(), item.mac.tokens.clone());
        if has(&item.attrs, "macro_export") {
            self.define(crate_of(&place.module), Item::Macro(item));
        }
    }

    fn expand(&mut self, place: &Place, call: &syn::Macro) -> Result<()> {
        let name = call.path.segments.last().context("the macro has no name")?.ident.to_string();
        let words: Vec<String> = call.tokens.clone().into_iter().map(|token| token.to_string()).collect();
        let after_pub = words.windows(2).find_map(|pair| match pair {
            [first, second] if first == "pub" && !second.starts_with('(') => Some(second),
            _ => None,
        });
        let source = match (name.as_str(), after_pub) {
            ("include_proto", _) => {
                protobuf::outline(&place.package.join("proto"), &call.parse_body::<LitStr>()?.value())?
            }
            ("declare_raft_types", Some(name)) => format!("pub struct {name} {{}}"),
            ("declare_raft_types" | "thread_local" | "task_local", None) => return Ok(()),
            _ => match self.macros.expand(&place.module, &name, call.tokens.clone()) {
                Some(tokens) => tokens.to_string(),
                None => bail!("{name}! may define public items; add it to Reader::expand in scenarios/interfaces"),
            },
        };
        self.items(place, syn::parse_file(&source)?.items)
    }
}

fn import(module: &mut Module, mut path: Vec<String>, tree: &UseTree, is_public: bool) {
    let name = match tree {
        UseTree::Path(step) => {
            path.push(step.ident.to_string());
            return import(module, path, &step.tree, is_public);
        }
        UseTree::Group(group) => {
            return group.items.iter().for_each(|branch| import(module, path.clone(), branch, is_public));
        }
        UseTree::Glob(_) => return module.globs.push(Import { path, is_public }),
        UseTree::Name(leaf) => {
            path.push(leaf.ident.to_string());
            path.iter().rfind(|segment| *segment != "self").cloned()
        }
        UseTree::Rename(leaf) => {
            path.push(leaf.ident.to_string());
            Some(leaf.rename.to_string())
        }
    };
    if let Some(name) = name {
        module.imports.entry(name).or_default().push(Import { path, is_public });
    }
}
