//! Reads attributes and visibility.

use quote::ToTokens;
use syn::{Attribute, Item, Meta, Token, Visibility, punctuated::Punctuated};

pub(crate) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

pub(crate) fn has(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

/// Returns the arguments of all attributes called `name`, such as the traits of `derive`.
pub(crate) fn arguments(attributes: &[Attribute], name: &str) -> Vec<Meta> {
    let named = attributes.iter().filter(|attribute| attribute.path().is_ident(name));
    named.flat_map(|attribute| nested(&attribute.meta)).collect()
}

pub(crate) fn is_hidden(attributes: &[Attribute]) -> bool {
    arguments(attributes, "doc").iter().any(|argument| argument.path().is_ident("hidden"))
}

/// Returns true if a build for Linux without tests contains the item.
pub(crate) fn is_built(attributes: &[Attribute]) -> bool {
    arguments(attributes, "cfg").iter().all(holds)
}

fn holds(condition: &Meta) -> bool {
    match condition.path().to_token_stream().to_string().as_str() {
        "all" => nested(condition).iter().all(holds),
        "any" => nested(condition).iter().any(holds),
        "not" => !nested(condition).iter().any(holds),
        // Every other condition is false, so that an item counts as lost when it moves behind a feature.
        _ => matches!(condition.to_token_stream().to_string().as_str(), "unix" | "target_os = \"linux\""),
    }
}

fn nested(meta: &Meta) -> Vec<Meta> {
    let Meta::List(list) = meta else { return Vec::new() };
    list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).into_iter().flatten().collect()
}

pub(crate) fn of_item(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}
