//! Spells types and signatures so that the text changes only when their meaning does.
//!
//! A name becomes the id of its definition, an alias becomes the type that it stands for, generic parameters are
//! numbered, and the parameters of functions lose their names.

use std::collections::BTreeMap;

use proc_macro2::Span;
use quote::{ToTokens, format_ident};
use syn::{
    FnArg, GenericArgument, GenericParam, Generics, Ident, Item, Lifetime, Path, PathArguments, Receiver, ReceiverKind,
    ReturnType, Safety, Signature, Type, TypeParamBound, WherePredicate, parse_quote,
    visit_mut::{self, VisitMut},
};

use crate::tree::{Definition, Tree, segments};

/// These go by their last word, as in the prelude and in `derive`.
const WELL_KNOWN: &str = "std::fmt::Debug std::fmt::Display std::hash::Hash std::result::Result std::option::Option \
    std::future::Future std::string::String std::vec::Vec std::boxed::Box serde::Serialize serde::ser::Serialize \
    serde::Deserialize serde::de::Deserialize";

/// The place where a signature stands.
#[derive(Clone)]
pub(crate) struct Scope<'a> {
    tree: &'a Tree,
    module: &'a str,
    /// The generic parameters in the order of their declaration. A lifetime begins with its apostrophe.
    parameters: Vec<String>,
    /// What `Self` and the parameters of an alias stand for.
    substitutes: BTreeMap<String, Type>,
}

/// Prints tokens with spaces only between words and around a single colon, which must not become part of a path.
pub(crate) fn text(tokens: &impl ToTokens) -> String {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    let mut text = String::new();
    for piece in tokens.to_token_stream().to_string().split_whitespace() {
        if text.ends_with(is_word) && piece.starts_with(is_word) {
            text.push(' ');
        }
        text.push_str(if piece == ":" { " : " } else { piece });
    }
    text.replace(",>", ">")
}

impl<'a> Scope<'a> {
    pub fn new(tree: &'a Tree, module: &'a str) -> Self {
        Self { tree, module, parameters: Vec::new(), substitutes: BTreeMap::new() }
    }

    pub fn set_self(&mut self, mut own_type: Type) {
        self.visit_type_mut(&mut own_type);
        self.substitutes.insert("Self".to_owned(), own_type);
    }

    /// Brings generic parameters into scope, and spells them with their bounds.
    pub fn enter(&mut self, generics: &Generics) -> String {
        self.parameters.extend(generics.params.iter().map(|parameter| match parameter {
            GenericParam::Lifetime(parameter) => parameter.lifetime.to_string(),
            GenericParam::Type(parameter) => parameter.ident.to_string(),
            GenericParam::Const(parameter) => parameter.ident.to_string(),
        }));
        let mut generics = generics.clone();
        self.visit_generics_mut(&mut generics);
        // A bound means the same beside its parameter and after `where`, and in any order.
        let mut bounds = Vec::new();
        for parameter in generics.type_params_mut() {
            bounds.extend(parameter.bounds.iter().map(|bound| format!("{} : {}", parameter.ident, text(bound))));
            parameter.bounds.clear();
        }
        for predicate in generics.where_clause.iter().flat_map(|clause| &clause.predicates) {
            if let WherePredicate::Type(predicate) = predicate {
                let subject = text(&predicate.bounded_ty);
                bounds.extend(predicate.bounds.iter().map(|bound| format!("{subject} : {}", text(bound))));
            } else {
                bounds.push(text(predicate));
            }
        }
        bounds.sort();
        if bounds.is_empty() { text(&generics) } else { format!("{}[{}]", text(&generics), bounds.join(",")) }
    }

    pub fn of_type(&mut self, written: &Type) -> String {
        let mut resolved = written.clone();
        self.visit_type_mut(&mut resolved);
        text(&resolved)
    }

    /// In a constant, a reference without a lifetime is `'static`.
    pub fn of_constant(&mut self, written: &Type) -> String {
        self.of_type(written).replace("&'static ", "&").replace("&'static", "&")
    }

    pub fn of_path(&mut self, written: &Path) -> String {
        let mut resolved = written.clone();
        self.visit_path_mut(&mut resolved);
        text(&resolved)
    }

    pub fn of_bounds<'b>(&mut self, written: impl IntoIterator<Item = &'b TypeParamBound>) -> String {
        let mut bounds = Vec::new();
        for mut bound in written.into_iter().cloned() {
            self.visit_type_param_bound_mut(&mut bound);
            bounds.push(text(&bound));
        }
        bounds.sort();
        bounds.join("+")
    }

    pub fn of_function(&self, function: &Signature) -> String {
        let mut scope = self.clone();
        let generics = scope.enter(&function.generics);
        let inputs = function.inputs.iter().map(|input| match input {
            FnArg::Receiver(receiver) => {
                let mut scope = Self { substitutes: BTreeMap::new(), ..scope.clone() };
                scope.of_type(&receiver_type(receiver)).replace("Self", "self")
            }
            FnArg::Typed(parameter) => scope.of_type(&parameter.ty),
        });
        let inputs = inputs.collect::<Vec<_>>().join(",");
        let output = match &function.output {
            ReturnType::Default => String::new(),
            ReturnType::Type(_, output) => format!("->{}", scope.of_type(output)),
        };
        let asyncness = function.asyncness.map_or("", |_| "async ");
        let unsafety = if matches!(function.safety, Safety::Unsafe(_)) { "unsafe " } else { "" };
        format!("{asyncness}{unsafety}fn{generics}({inputs}){output}")
    }

    fn number(&self, name: &impl ToString) -> Option<usize> {
        let name = name.to_string();
        self.parameters.iter().position(|parameter| *parameter == name)
    }

    /// Returns the type behind `path` if that is the id of an alias.
    fn expand_alias(&self, path: &Path) -> Option<Type> {
        let Definition { module, item: Item::Type(alias) } = self.tree.definitions.get(&segments(path).join("::"))?
        else {
            return None;
        };
        let arguments = match &path.segments.last()?.arguments {
            PathArguments::AngleBracketed(list) => list.args.iter().collect(),
            _ => Vec::new(),
        };
        let mut types = arguments.iter().filter_map(|argument| match argument {
            GenericArgument::Type(argument) => Some(argument.clone()),
            _ => None,
        });
        // Only types are substituted. An alias with other arguments keeps its name, and is listed as an item.
        if types.clone().count() < arguments.len() {
            return None;
        }
        let mut scope = Scope::new(self.tree, module);
        for parameter in alias.generics.type_params() {
            let mut default = parameter.default.clone().map(|(_, default)| default);
            default.iter_mut().for_each(|default| scope.visit_type_mut(default));
            scope.substitutes.insert(parameter.ident.to_string(), types.next().or(default)?);
        }
        let mut expanded = (*alias.ty).clone();
        scope.visit_type_mut(&mut expanded);
        Some(expanded)
    }
}

impl VisitMut for Scope<'_> {
    fn visit_type_mut(&mut self, written: &mut Type) {
        if let Type::Path(named) = written
            && let Some(substitute) = named.path.get_ident().and_then(|name| self.substitutes.get(&name.to_string()))
        {
            *written = substitute.clone();
            return;
        }
        visit_mut::visit_type_mut(self, written);
        if let Type::Path(named) = written
            && let Some(expanded) = self.expand_alias(&named.path)
        {
            *written = expanded;
        }
    }

    fn visit_type_path_mut(&mut self, named: &mut syn::TypePath) {
        let length = named.path.segments.len();
        visit_mut::visit_type_path_mut(self, named);
        // In `<T as Trait>::Name`, the position of `>` is counted in segments.
        if let Some(qualifier) = &mut named.qself {
            qualifier.position = (qualifier.position + named.path.segments.len()).saturating_sub(length);
        }
    }

    fn visit_path_mut(&mut self, path: &mut Path) {
        visit_mut::visit_path_mut(self, path);
        let id = self.tree.resolve(self.module, &segments(path));
        // The sources of other projects are not read. This is the re-export of theirs that our crates use most.
        let id = id.replace("axum::http::", "http::");
        let short = id.rsplit("::").next().filter(|_| WELL_KNOWN.split(' ').any(|known| known == id));
        let names = short.unwrap_or(&id).split("::").filter(|name| !name.is_empty());
        let names = names.map(|name| format_ident!("{name}"));
        let mut resolved: Path = parse_quote!(#(#names)::*);
        for (segment, written) in resolved.segments.iter_mut().rev().zip(path.segments.iter().rev()) {
            segment.arguments = written.arguments.clone();
        }
        *path = resolved;
    }

    fn visit_ident_mut(&mut self, name: &mut Ident) {
        if let Some(number) = self.number(name) {
            *name = format_ident!("T{number}");
        }
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if let Some(number) = self.number(lifetime) {
            *lifetime = Lifetime::new(&format!("'l{number}"), Span::call_site());
        }
    }

    /// The name of a macro is not a type or a module of the same name.
    fn visit_macro_mut(&mut self, _: &mut syn::Macro) {}
}

/// Returns the type that a parameter `self` has, such as `&Self` for `&self`.
fn receiver_type(receiver: &Receiver) -> Type {
    match &receiver.kind {
        ReceiverKind::Reference(_, lifetime, mutability) => parse_quote!(&#lifetime #mutability Self),
        ReceiverKind::Typed(_, written) => (**written).clone(),
        _ => parse_quote!(Self),
    }
}
