//! Describes what other crates can rely on in one item.
//!
//! | member | meaning |
//! | --- | --- |
//! | `signature` | The type of a function, constant or alias, or the generic parameters of a type or trait |
//! | `field name`, `field Variant.name`, `variant Name` | A public field, or a variant |
//! | `exhaustive`, `exhaustive Variant` | A program can name all fields or variants, so none can be added |
//! | `item name()`, `item NAME` | An associated function, constant or type |
//! | `const`, `const name()` | The function can be called in constants |
//! | `required name()` | Every implementation of the trait must have this item |
//! | `impl Trait` | A derived or written implementation |

use syn::{Attribute, Fields, ImplItem, Item, ItemEnum, ItemImpl, ItemTrait, TraitItem};

use crate::{
    attributes::{self, arguments, has, is_built, is_public},
    interface::Members,
    signature::{Scope, text},
};

pub(crate) struct Description<'a> {
    scope: Scope<'a>,
    pub members: Members,
}

impl<'a> Description<'a> {
    pub fn new(scope: Scope<'a>) -> Self {
        Self { scope, members: Members::new() }
    }

    fn mark(&mut self, member: &str) {
        self.members.insert(member.trim_end().to_owned(), String::new());
    }

    /// Adds the members of a definition, and returns its kind.
    pub fn item(&mut self, item: &Item) -> &'static str {
        let (kind, signature) = match item {
            Item::Struct(item) => ("struct", self.scope.enter(&item.generics)),
            Item::Enum(item) => ("enum", self.scope.enter(&item.generics)),
            Item::Trait(item) => ("trait", self.scope.enter(&item.generics) + &self.scope.of_bounds(&item.supertraits)),
            Item::Type(item) => ("type", self.scope.enter(&item.generics) + &self.scope.of_type(&item.ty)),
            Item::Fn(item) => ("fn", self.scope.of_function(&item.sig)),
            Item::Const(item) => ("const", self.scope.of_constant(&item.ty)),
            Item::Static(item) => ("static", self.scope.of_constant(&item.ty)),
            _ => ("macro", String::new()),
        };
        if !signature.is_empty() {
            self.members.insert("signature".to_owned(), signature);
        }
        match item {
            Item::Struct(item) => {
                let are_public = self.fields(None, &item.fields);
                if are_public && !has(&item.attrs, "non_exhaustive") {
                    self.members.insert("exhaustive".to_owned(), shape(&item.fields).replace("{}", ""));
                }
            }
            Item::Enum(item) => self.variants(item),
            Item::Trait(item) => self.trait_items(item),
            Item::Fn(item) if item.sig.constness.is_some() => self.mark("const"),
            _ => {}
        }
        self.derives(attributes::of_item(item));
        kind
    }

    fn derives(&mut self, attributes: &[Attribute]) {
        for derive in arguments(attributes, "derive") {
            match self.scope.of_path(derive.path()).as_str() {
                "thiserror::Error" => {
                    self.mark("impl std::error::Error");
                    self.mark("impl Display");
                }
                name => self.mark(&format!("impl {name}")),
            }
        }
    }

    /// Returns true if all fields are public.
    fn fields(&mut self, variant: Option<&syn::Ident>, fields: &Fields) -> bool {
        let prefix = variant.map(|name| format!("{name}.")).unwrap_or_default();
        let mut are_public = true;
        for (field, name) in fields.iter().zip(fields.members()).filter(|(field, _)| is_built(&field.attrs)) {
            if has(&field.attrs, "from") {
                let source = self.scope.of_type(&field.ty);
                self.mark(&format!("impl From<{source}>"));
            }
            if variant.is_some() || is_public(&field.vis) {
                self.members.insert(format!("field {prefix}{}", text(&name)), self.scope.of_type(&field.ty));
            } else {
                are_public = false;
            }
        }
        are_public
    }

    fn variants(&mut self, item: &ItemEnum) {
        if !has(&item.attrs, "non_exhaustive") {
            self.mark("exhaustive");
        }
        for variant in item.variants.iter().filter(|variant| is_built(&variant.attrs)) {
            let name = &variant.ident;
            let is_exhaustive = !has(&variant.attrs, "non_exhaustive");
            let mut signature = shape(&variant.fields).to_owned();
            // Most variants are exhaustive units, which one short line describes.
            if is_exhaustive && matches!(variant.fields, Fields::Unit) {
                signature.clear();
            } else if is_exhaustive {
                self.mark(&format!("exhaustive {name}"));
            }
            signature.extend(variant.discriminant.iter().map(|(_, value)| text(value)));
            self.members.insert(format!("variant {name}"), signature);
            self.fields(Some(name), &variant.fields);
        }
    }

    fn trait_items(&mut self, definition: &ItemTrait) {
        for item in &definition.items {
            match item {
                TraitItem::Fn(item) if is_built(&item.attrs) => {
                    let signature = self.scope.of_function(&item.sig);
                    self.trait_item(&format!("{}()", item.sig.ident), signature, item.default.is_none());
                }
                TraitItem::Const(item) if is_built(&item.attrs) => {
                    let signature = self.scope.of_constant(&item.ty);
                    self.trait_item(&item.ident.to_string(), signature, item.default.is_none());
                }
                TraitItem::Type(item) if is_built(&item.attrs) => {
                    let mut scope = self.scope.clone();
                    let signature = scope.enter(&item.generics) + &scope.of_bounds(&item.bounds);
                    self.trait_item(&item.ident.to_string(), signature, item.default.is_none());
                }
                _ => {}
            }
        }
    }

    fn trait_item(&mut self, name: &str, signature: String, is_required: bool) {
        self.members.insert(format!("item {name}"), signature);
        if is_required {
            self.mark(&format!("required {name}"));
        }
    }

    /// Adds the members of an `impl` block, and returns the type for which it is written, followed by the trait.
    pub fn block(&mut self, block: &ItemImpl) -> String {
        let generics = self.scope.enter(&block.generics);
        let own_type = self.scope.of_type(&block.self_ty);
        self.scope.set_self((*block.self_ty).clone());
        let Some((path, _)) = &block.trait_ else {
            let condition = if own_type.contains('<') { format!(" in {generics}{own_type}") } else { String::new() };
            self.associated_items(block, &condition);
            return own_type;
        };
        let mut name = self.scope.of_path(path);
        let mut signature = generics;
        // The written form must equal the derived form, which has no lifetime.
        if name == "Deserialize<'l0>" && signature == "<'l0>" {
            name = "Deserialize".to_owned();
            signature.clear();
        }
        for item in &block.items {
            if let ImplItem::Type(item) = item {
                signature += &format!("{{{}={}}}", item.ident, self.scope.of_type(&item.ty));
            }
        }
        self.members.insert(format!("impl {name} for {own_type}"), signature);
        format!("{own_type} {name}")
    }

    fn associated_items(&mut self, block: &ItemImpl, condition: &str) {
        for item in &block.items {
            match item {
                ImplItem::Fn(item) if is_public(&item.vis) && is_built(&item.attrs) => {
                    let name = &item.sig.ident;
                    self.members.insert(format!("item {name}()"), self.scope.of_function(&item.sig) + condition);
                    if item.sig.constness.is_some() {
                        self.mark(&format!("const {name}()"));
                    }
                }
                ImplItem::Const(item) if is_public(&item.vis) && is_built(&item.attrs) => {
                    self.members.insert(format!("item {}", item.ident), self.scope.of_constant(&item.ty) + condition);
                }
                _ => {}
            }
        }
    }
}

fn shape(fields: &Fields) -> &'static str {
    match fields {
        Fields::Named(_) => "{}",
        Fields::Unnamed(_) => "()",
        Fields::Unit => "unit",
    }
}
