//! A fault in a document, in words for its author. Serde reports its own through [`serde::de::Error`].

use std::fmt::Display;

use serde::de::{Error, Expected, Unexpected};

use super::{
    node::{Node, Value},
    spelling::{advice, nearest, shorten},
};

/// A fault. Its path grows while it is returned towards the root.
#[derive(Debug, Default, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Fault {
    pub(super) reason: String,
    /// The line of the value that caused it, once that is known.
    pub(super) line: Option<u64>,
    /// True if it only results from leaving out a value whose fault was reported.
    pub(super) is_consequence: bool,
    /// The path of the rejected value, with a leading dot.
    path: String,
    /// The field that this value lacks.
    missing: Option<&'static str>,
}

impl Fault {
    /// The fault of a value that is not what its field takes. It quotes nothing, because the value may be a secret.
    pub(super) fn wrong_shape(node: &Node<'_>, expected: &str) -> Self {
        let found = match node.value {
            Value::Null => "nothing",
            Value::Scalar { .. } => "a single value",
            Value::List(_) => "a list",
            Value::Mapping(_) => "a mapping",
        };
        Self::custom(format_args!("this is {found}; write {expected}"))
    }

    /// The fault of a scalar that is not the number or the boolean that its field takes.
    pub(super) fn wrong_value(node: &Node<'_>, expected: &str) -> Self {
        let Some(text) = node.text().map(shorten) else { return Self::wrong_shape(node, expected) };
        let written = if node.key.is_empty() { text.to_owned() } else { format!("{}: {text}", shorten(&node.key)) };
        Self::custom(format_args!("{written:?} is not {expected}"))
    }

    /// Attributes the fault to `node` and rejects that, unless a value inside of it is the cause.
    pub(super) fn at(mut self, node: &Node<'_>) -> Self {
        if self.line.is_none() {
            self.line = Some(node.line);
            self.is_consequence = match self.missing {
                Some(name) => node.children().iter().any(|child| is_attempt_at(child, name)),
                None => node.has_rejected_part(),
            };
            node.is_rejected.set(true);
        }
        self
    }

    pub(super) fn in_field(mut self, node: &Node<'_>) -> Self {
        self.path = format!(".{}{}", shorten(&node.key), self.path);
        self.at(node)
    }

    pub(super) fn in_item(mut self, index: usize, node: &Node<'_>) -> Self {
        self.path = format!("[{index}]{}", self.path);
        self.at(node)
    }

    /// Returns the path of what differs from the text once the value is left out. In a list, all indexes may.
    pub(super) fn changed_path(&self) -> &str {
        let path = self.rejected();
        path.rsplit_once('[').filter(|_| path.ends_with(']')).map_or(path, |(list, _)| list)
    }

    fn rejected(&self) -> &str {
        self.path.strip_prefix('.').unwrap_or(&self.path)
    }

    /// Returns the path of the field that is wrong or missing.
    pub(super) fn field(&self) -> String {
        match (self.rejected(), self.missing) {
            ("", Some(name)) | (name, None) => name.to_owned(),
            (parent, Some(name)) => format!("{parent}.{name}"),
        }
    }
}

fn is_attempt_at(node: &Node<'_>, name: &str) -> bool {
    node.is_rejected.get() && nearest(&node.key, [name]).is_some()
}

/// Returns the reason for a field that its mapping does not have.
pub(super) fn unknown_field(field: &str, known: &[&str]) -> String {
    format!("unknown field `{}`; {}", shorten(field), advice(field, known))
}

impl Error for Fault {
    fn custom<T: Display>(reason: T) -> Self {
        let mut reason = reason.to_string();
        if reason.starts_with("data did not match any variant") {
            reason = "this value has none of the forms that the field takes".into();
        }
        Self { reason, ..Self::default() }
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_value(found, expected)
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let expected = expected.to_string();
        let expected = match expected.as_str() {
            "u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64" => "a whole number in the range of this field",
            "f32" | "f64" => "a number",
            "a sequence" => "a list",
            other if other.starts_with("a nonzero") => "a number above 0",
            other if other.starts_with("struct ") => "a mapping",
            other => other,
        };
        Self::custom(format_args!("{} is not {expected}", shorten(&found.to_string())))
    }

    fn unknown_variant(variant: &str, known: &'static [&'static str]) -> Self {
        Self::custom(format_args!("unknown value `{}`; {}", shorten(variant), advice(variant, known)))
    }

    fn unknown_field(field: &str, known: &'static [&'static str]) -> Self {
        Self::custom(unknown_field(field, known))
    }

    fn missing_field(field: &'static str) -> Self {
        Self { missing: Some(field), ..Self::custom("it is missing") }
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::custom(format_args!("`{field}` is set twice, in two spellings; keep one"))
    }
}
