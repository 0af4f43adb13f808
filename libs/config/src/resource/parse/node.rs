//! A YAML document as a tree in which every value knows its line.

use std::{borrow::Cow, cell::Cell};

/// A value, with its key if it is in a mapping.
#[derive(Clone, Debug)]
pub(super) struct Node<'a> {
    /// Empty for the root and for the items of a list.
    pub(super) key: Cow<'a, str>,
    /// The line of the key in the file, or that of the value if it has no key.
    pub(super) line: u64,
    pub(super) value: Value<'a>,
    /// The line of an earlier entry of the same mapping with the same key.
    pub(super) repeats: Option<u64>,
    /// Set once its fault is reported. The next attempt to read the document leaves it out.
    pub(super) is_rejected: Cell<bool>,
}

/// Lists and mappings contain no nulls: as in Kubernetes, null is the same as absent.
#[derive(Clone, Debug)]
pub(super) enum Value<'a> {
    Null,
    /// The type that reads a scalar decides whether it is text, a number or a boolean.
    Scalar {
        text: Cow<'a, str>,
        is_quoted: bool,
    },
    List(Vec<Node<'a>>),
    Mapping(Vec<Node<'a>>),
}

impl<'a> Node<'a> {
    pub(super) fn new(line: u64, value: Value<'a>) -> Self {
        Self { key: Cow::Borrowed(""), line, value, repeats: None, is_rejected: Cell::new(false) }
    }

    pub(super) fn children(&self) -> &[Self] {
        match &self.value {
            Value::List(children) | Value::Mapping(children) => children,
            Value::Null | Value::Scalar { .. } => &[],
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        self.children().iter().find(|child| child.key == key)
    }

    pub(super) fn at(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |node, key| node.get(key))
    }

    pub(super) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    pub(super) fn text_at(&self, path: &[&str]) -> Option<&str> {
        self.at(path)?.text()
    }

    pub(super) fn has_rejected_part(&self) -> bool {
        self.children().iter().any(|child| child.is_rejected.get() || child.has_rejected_part())
    }

    /// Returns true if a key or a value has the character that stands for bytes which could not be decoded.
    pub(super) fn has_replaced_character(&self) -> bool {
        let mut texts = self.text().into_iter().chain([self.key.as_ref()]);
        texts.any(|text| text.contains(char::REPLACEMENT_CHARACTER))
            || self.children().iter().any(Self::has_replaced_character)
    }

    /// Returns the number of levels of the tree.
    pub(super) fn depth(&self) -> usize {
        1 + self.children().iter().map(Self::depth).max().unwrap_or(0)
    }

    /// Returns the most memory that reading the tree takes, in bytes.
    pub(super) fn size(&self) -> usize {
        let own = size_of::<Self>() + self.key.len() + self.text().map_or(0, str::len);
        own + self.children().iter().map(Self::size).sum::<usize>()
    }
}

/// Reads a boolean of YAML 1.1, as `kubectl` does.
pub(super) fn boolean(text: &str) -> Option<bool> {
    let is_one_of = |words: [&str; 4]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    is_one_of(["true", "yes", "y", "on"]).then_some(true).or(is_one_of(["false", "no", "n", "off"]).then_some(false))
}

/// Reads a whole number. As in the JSON of protobuf, `1e3` and `80.0` are whole.
pub(super) fn integer(text: &str) -> Option<i128> {
    let in_radix = |(prefix, radix)| i128::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    let whole = || number(text).filter(|number| number.fract() == 0.0).map(|number| number as i128);
    text.parse().ok().or_else(|| [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().find_map(in_radix)).or_else(whole)
}

/// Reads a finite number.
pub(super) fn number(text: &str) -> Option<f64> {
    text.replace('_', "").parse().ok().filter(|number: &f64| number.is_finite())
}
