//! Reads Envoy's configuration in protobuf's JSON mapping, and remembers which fields were read.

use std::{cell::RefCell, collections::BTreeSet, str::FromStr, time::Duration};

use isthmus_mesh::duration;
use serde_json::Value;

use super::equivalents;

/// Bytes in the name of a field. The path of every field below it repeats the name, so a long one would cost by the square.
const MAX_NAME: usize = 256;

/// A result, or the path of a field with the reason why it is refused.
pub(super) type Translated<T> = Result<T, (String, String)>;

/// The paths of the fields that were read, and of those whose content does not matter.
#[derive(Default)]
pub(super) struct Reading {
    read: RefCell<BTreeSet<String>>,
    ignored: RefCell<BTreeSet<String>>,
    /// The paths of fields that lack a part of their effect, with the reasons.
    notes: RefCell<Vec<(String, String)>>,
    /// The paths of those notes whose remedy is to remove the field.
    pub(super) superfluous: RefCell<BTreeSet<String>>,
}

impl Reading {
    pub(super) fn root<'a>(&'a self, value: &'a Value, path: String) -> Node<'a> {
        Node { value, path, reading: self }
    }

    pub(super) fn take_notes(&self) -> Vec<(String, String)> {
        self.notes.take()
    }
}

/// A field, which may be absent.
#[derive(Clone)]
pub(super) struct Node<'a> {
    value: &'a Value,
    path: String,
    reading: &'a Reading,
}

impl<'a> Node<'a> {
    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Returns a field by its name in snake case. It may be written in camel case too.
    pub(super) fn get(&self, name: &str) -> Self {
        let is_named =
            |own: &str| own.len() <= MAX_NAME && own.replace('_', "").eq_ignore_ascii_case(&name.replace('_', ""));
        let found = self.fields().find(|(own, _)| is_named(own));
        found.map_or_else(|| self.child(name, &Value::Null), |(_, field)| field.marked())
    }

    /// Returns a field by a path with dots.
    pub(super) fn at(&self, path: &str) -> Self {
        path.split('.').fold(self.clone(), |node, name| node.get(name))
    }

    /// Returns the other field if this one is absent.
    pub(super) fn or(self, other: Self) -> Self {
        if self.is_absent() { other } else { self }
    }

    /// Accepts fields that change nothing for requests, such as names of statistics.
    pub(super) fn ignore(&self, names: &[&str]) {
        names.iter().for_each(|name| drop(self.get(name).whole()));
    }

    /// Returns the value with all that is in it.
    pub(super) fn whole(&self) -> Value {
        self.reading.ignored.borrow_mut().insert(self.path.clone());
        self.value.clone()
    }

    /// Looks at this field without marking anything in it as read.
    pub(super) fn peek<T>(&self, look: impl FnOnce(&Node<'_>) -> T) -> T {
        look(&Reading::default().root(self.value, self.path.clone()))
    }

    pub(super) fn is_absent(&self) -> bool {
        self.value.is_null()
    }

    pub(super) fn is(&self, text: &str) -> bool {
        self.value.as_str() == Some(text)
    }

    pub(super) fn optional<T>(&self, read: impl FnOnce(&Self) -> Translated<T>) -> Translated<Option<T>> {
        (!self.is_absent()).then(|| read(self)).transpose()
    }

    pub(super) fn text(&self) -> Translated<String> {
        match self.value {
            Value::String(text) => Ok(text.clone()),
            Value::Number(_) | Value::Bool(_) => Ok(self.value.to_string()),
            Value::Null => self.refuse("it is missing; Envoy needs it too"),
            _ => self.refuse("write a single value"),
        }
    }

    pub(super) fn text_or(&self, default: &str) -> Translated<String> {
        Ok(self.optional(Self::text)?.unwrap_or_else(|| default.into()))
    }

    pub(super) fn number<T: FromStr>(&self) -> Translated<T> {
        let text = self.text()?;
        // Helm writes large numbers with an exponent, which makes them floating-point numbers.
        text.strip_suffix(".0")
            .unwrap_or(&text)
            .parse()
            .or_else(|_| self.refuse("write a whole number in the range of this field"))
    }

    pub(super) fn number_or(&self, default: u32) -> Translated<u32> {
        Ok(self.optional(Self::number)?.unwrap_or(default))
    }

    pub(super) fn flag_or(&self, default: bool) -> Translated<bool> {
        Ok(self.optional(|flag| flag.choice(&[("true", true), ("false", false)]))?.unwrap_or(default))
    }

    pub(super) fn duration(&self) -> Translated<Duration> {
        // Envoy's own examples write `{seconds: 300}`.
        let text = if self.value.is_object() { self.get("seconds").text()? + "s" } else { self.text()? };
        let time = duration::parse(&text).filter(|time| !time.is_zero());
        time.map_or_else(|| self.refuse("write a time above 0, such as 0.5s"), Ok)
    }

    /// Reads a timeout, for which zero means no limit.
    pub(super) fn timeout(&self) -> Translated<Duration> {
        duration::parse(&self.text()?).map_or_else(|| self.refuse("write a time such as 30s, or 0s for no limit"), Ok)
    }

    /// Returns what a word stands for. The first one is the default.
    pub(super) fn choice<T: Clone>(&self, choices: &[(&str, T)]) -> Translated<T> {
        let word = self.optional(Self::text)?;
        if let Some((_, choice)) = choices.iter().find(|(own, _)| word.as_ref().is_none_or(|word| word == own)) {
            return Ok(choice.clone());
        }
        let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
        self.refuse(format!("{} is not translated; these are: {}", self.value, words.join(", ")))
    }

    /// Reads each item of a list.
    pub(super) fn each<T>(&self, mut read: impl FnMut(&Self) -> Translated<T>) -> Translated<Vec<T>> {
        if !self.is_absent() && !self.value.is_array() {
            return self.refuse("write a list");
        }
        self.items().map(|item| read(&item)).collect()
    }

    pub(super) fn entries(&self) -> Translated<Vec<(String, Self)>> {
        if !self.is_absent() && !self.value.is_object() {
            return self.refuse("write a map");
        }
        if self.fields().any(|(name, _)| name.len() > MAX_NAME) {
            return self.refuse(format!("one of its keys has more than {MAX_NAME} bytes; shorten it"));
        }
        Ok(self.fields().map(|(name, field)| (name.to_owned(), field.marked())).collect())
    }

    /// Returns the short name of the type of a `google.protobuf.Any`, and its fields.
    pub(super) fn typed(&self) -> Translated<(String, Self)> {
        let name = |field| self.get(field).text_or("").map(|url| url.rsplit('.').next().unwrap_or_default().to_owned());
        match name("@type")? {
            kind if kind == "TypedStruct" => Ok((name("type_url")?, self.get("value"))),
            kind => Ok((kind, self.clone())),
        }
    }

    pub(super) fn refuse<T>(&self, reason: impl Into<String>) -> Translated<T> {
        Err((self.path.clone(), reason.into()))
    }

    /// Accepts this field, and says what it does not do.
    pub(super) fn note(&self, reason: impl Into<String>) {
        self.reading.ignored.borrow_mut().insert(self.path.clone());
        self.reading.notes.borrow_mut().push((self.path.clone(), reason.into()));
    }

    /// Notes a field that is best removed.
    pub(super) fn note_superfluous(&self, cause: &str) {
        self.reading.superfluous.borrow_mut().insert(self.path.clone());
        self.note(format!("{cause}; remove it"));
    }

    pub(super) fn untranslatable<T>(&self, what: &str) -> Translated<T> {
        self.untranslatable_as(what, what)
    }

    /// Refuses this field, and names the equivalent of `subject` if there is one.
    pub(super) fn untranslatable_as<T>(&self, what: &str, subject: &str) -> Translated<T> {
        let remedy = equivalents::of(subject).unwrap_or("docs/traffic/envoy-filters.md lists what is translated");
        self.refuse(format!("{what} needs Envoy, so no patch of this object applies; {remedy}"))
    }

    /// Refuses the first field below this one that was not read.
    pub(super) fn refuse_unread(&self) -> Translated<()> {
        if self.reading.ignored.borrow().contains(&self.path) {
            return Ok(());
        }
        for (name, field) in self.fields().filter(|(_, field)| !field.is_absent()) {
            if !self.reading.read.borrow().contains(&field.path) {
                return field.untranslatable_as(&format!("the field {name} is misspelt or"), &field.subject(name));
            }
            field.refuse_unread()?;
        }
        self.items().try_for_each(|item| item.refuse_unread())
    }

    /// Returns the name of this field and the names of its own fields, which together tell what it is for.
    fn subject(&self, name: &str) -> String {
        self.fields().fold(name.to_owned(), |all, (inner, _)| all + " " + inner)
    }

    fn fields(&self) -> impl Iterator<Item = (&'a str, Self)> {
        self.value.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), self.child(name, value)))
    }

    fn items(&self) -> impl Iterator<Item = Self> {
        let items = self.value.as_array().into_iter().flatten().enumerate();
        items.map(|(index, value)| self.reading.root(value, format!("{}[{index}]", self.path)))
    }

    fn child(&self, name: &str, value: &'a Value) -> Self {
        let path = &self.path;
        self.reading.root(value, if name.contains('.') { format!("{path}[{name}]") } else { format!("{path}.{name}") })
    }

    fn marked(self) -> Self {
        self.reading.read.borrow_mut().insert(self.path.clone());
        self
    }
}
