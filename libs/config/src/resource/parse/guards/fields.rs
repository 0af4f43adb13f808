//! Searches a document for fields and values, wherever they stand in it.

use serde_json::Value as Json;

use crate::resource::{
    istio::script,
    parse::node::{Node, Value, boolean},
    spelling::resembles,
};

/// The blocks that only describe or refer to something. `subFilter` says beside which filter another one goes.
const DESCRIPTIONS: [&str; 7] =
    ["labels", "matchLabels", "annotations", "managedFields", "status", "subFilter", "sub_filter"];
/// The longest value that a stand-in keeps, which is that of a host name.
const MAX_VALUE_BYTES: usize = 253;

/// A document, or a part of it.
#[derive(Clone, Copy)]
pub(in crate::resource::parse) enum Fields<'a> {
    Tree(&'a Node<'a>),
    /// A text that is not YAML. Each word counts as a key, with the next word as its value.
    Text(&'a str),
}

impl<'a> Fields<'a> {
    /// Returns the first result for a key and its value. The value of a block is empty.
    pub(super) fn find<T>(self, read: &impl Fn(&'a str, &'a str) -> Option<T>) -> Option<T> {
        match self {
            Self::Tree(node) if is_passed_over(node) => None,
            Self::Tree(node) => read(&node.key, value_of(node).unwrap_or_default())
                .or_else(|| node.children().iter().find_map(|child| Self::Tree(child).find(read))),
            Self::Text(text) => {
                let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
                let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"_-./*".contains(letter);
                let words = lines.flat_map(|line| line.split(is_separator)).filter(|word| !word.is_empty());
                words.clone().zip(words.skip(1).chain([""])).find_map(|(key, value)| read(key, value))
            }
        }
    }

    pub(super) fn any(self, holds: impl Fn(&str, &str) -> bool) -> bool {
        self.find(&|key, value| holds(key, value).then_some(())).is_some()
    }

    /// Returns true if it has this field, also if that is misspelt.
    pub(super) fn has(self, name: &str) -> bool {
        self.any(|key, _| resembles(key, name))
    }

    /// Returns true if it has exactly this field and value. Only that may weaken a denial.
    pub(super) fn sets(self, name: &str, wanted: &str) -> bool {
        self.any(|key, value| key == name && value == wanted)
    }

    /// Returns the first value of a field that may be misspelt.
    pub(super) fn value(self, name: &str) -> Option<&'a str> {
        let value = self.find(&|key, value| (key == name).then_some(value));
        let value = value.or_else(|| self.find(&|key, value| resembles(key, name).then_some(value)));
        value.filter(|value| (1..=MAX_VALUE_BYTES).contains(&value.len()))
    }

    /// Returns a block that stands where it belongs.
    pub(super) fn at(self, path: &[&str]) -> Option<&'a Node<'a>> {
        if let Self::Tree(node) = self { node.at(path) } else { None }
    }

    /// Returns true if it has a script that may be a guard, or one that the control plane does not read.
    pub(super) fn has_guarding_script(self) -> bool {
        let has_code = match self {
            Self::Tree(_) => self.any(|_, value| script::is_guard(value)),
            Self::Text(text) => {
                let lines = text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with('#'));
                script::is_guard(&lines.collect::<String>())
            }
        };
        has_code || self.any(|key, _| script::holds_sources(key)) && self.any(|key, _| script::is_unread_source(key))
    }
}

/// A list of one value counts as that value.
fn value_of<'a>(node: &'a Node<'a>) -> Option<&'a str> {
    match &node.value {
        Value::List(items) if items.len() == 1 => items.first()?.text(),
        _ => node.text(),
    }
}

fn is_passed_over(node: &Node<'_>) -> bool {
    // The setting of a route that turns a filter off restricts nothing.
    let disabled = node.text_at(&["disabled"]).or_else(|| node.text_at(&["value", "disabled"]));
    let is_exemption = node.get("@type").is_some() && disabled.and_then(boolean) == Some(true);
    is_exemption || node.text().is_none() && DESCRIPTIONS.contains(&&*node.key)
}

/// Converts a block, including the values that a reader has rejected.
pub(super) fn json(node: &Node<'_>) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Scalar { text, is_quoted: false } if let Ok(number) = text.parse::<u64>() => number.into(),
        Value::Scalar { text, is_quoted: false } if let Ok(flag) = text.parse::<bool>() => flag.into(),
        Value::Scalar { text, .. } => text.as_ref().into(),
        Value::List(items) => items.iter().map(json).collect(),
        Value::Mapping(fields) => fields.iter().map(|field| (field.key.to_string(), json(field))).collect(),
    }
}
