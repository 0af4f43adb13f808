//! The chart's `values.schema.json`: the type of each value, and messages that say what a refused value must be.
//!
//! It knows the keywords of JSON Schema that the chart uses. A test fails when the chart uses another.

use regex::Regex;
use serde_json::Value;

use crate::embedded::SCHEMA;

/// A key is suggested for an unknown one if their Jaro similarity, from 0 to 1, is above this.
const MIN_SIMILARITY: f64 = 0.8;
/// A message shows this many characters of a refused value.
const SHOWN_CHARACTERS: usize = 80;

/// The schema of one value.
#[derive(Clone, Copy)]
pub struct Schema(&'static Value);

impl Schema {
    /// Accepts every value.
    pub const ANY: Self = Self(&Value::Bool(true));

    pub fn root() -> Self {
        Self(&SCHEMA)
    }

    fn resolve(node: &'static Value) -> Self {
        let pointer = Self(node).text("$ref").and_then(|reference| reference.strip_prefix('#'));
        pointer.and_then(|pointer| SCHEMA.pointer(pointer)).map_or(Self(node), Self::resolve)
    }

    /// Returns the schema at a path of keys. An error names the first unknown key.
    pub fn at(path: &[String]) -> Result<Self, String> {
        let mut schema = Self::root();
        let mut parent = String::new();
        for key in path {
            schema = schema.field(key).ok_or_else(|| schema.unknown_key(&parent, key))?;
            parent = join(&parent, key);
        }
        Ok(schema)
    }

    /// Returns the schema of a map's entry, unless the key is not allowed.
    pub fn field(self, key: &str) -> Option<Self> {
        if let Some(field) = self.0.get("properties").and_then(|properties| properties.get(key)) {
            return Some(Self::resolve(field));
        }
        let is_allowed = self.allows("object") && !self.has_fixed_keys() && !key.is_empty();
        is_allowed.then(|| self.0.get("additionalProperties").map_or(Self::ANY, Self::resolve))
    }

    pub fn has_fixed_keys(self) -> bool {
        self.0.get("additionalProperties") == Some(&Value::Bool(false))
    }

    /// Returns the keys that the schema of a map names.
    pub fn keys(self) -> Vec<&'static str> {
        let properties = self.0.get("properties").and_then(Value::as_object);
        properties.into_iter().flatten().map(|(key, _)| key.as_str()).collect()
    }

    /// Returns true if the value may have this type of JSON Schema.
    pub fn allows(self, name: &str) -> bool {
        match self.0.get("type") {
            Some(Value::Array(names)) => names.iter().any(|one| one == name),
            Some(one) => one == name,
            None => self.holds_for_an_alternative(|schema| schema.allows(name)),
        }
    }

    /// Checks a value, whose path is for the message. An entry of a map may be `null`, which deletes it.
    pub fn check(self, path: &str, value: &Value) -> Result<(), String> {
        if !self.accepts(value) {
            let needs_quotes = (value.is_number() || value.is_boolean()) && self.accepts(&value.to_string().into());
            let expected = if needs_quotes { "a string, so put it in quotes".into() } else { self.describe() };
            return Err(format!("{path} cannot be {}; it must be {expected}", shorten(value)));
        }
        for (key, entry) in value.as_object().into_iter().flatten() {
            let field = self.field(key).ok_or_else(|| self.unknown_key(path, key))?;
            if !entry.is_null() {
                field.check(&join(path, key), entry)?;
            }
        }
        let items = self.0.get("items").map_or(Self::ANY, Self::resolve);
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            items.check(&format!("{path}[{index}]"), item)?;
            // Only the items of lists can lack a key, because the defaults complete all other maps.
            let mut required = items.list("required").iter().filter_map(Value::as_str);
            if let Some(key) = required.find(|key| item.get(key).is_none_or(Value::is_null)) {
                return Err(format!("{path}[{index}] has no {key}; add it"));
            }
        }
        Ok(())
    }

    /// Returns true if the value is valid, apart from its entries and items.
    pub fn accepts(self, value: &Value) -> bool {
        let fits_type = match value {
            Value::Null => self.allows("null"),
            Value::Bool(_) => self.allows("boolean"),
            Value::Object(_) => self.allows("object"),
            Value::Number(number) => {
                (self.allows("number") || (self.allows("integer") && number.is_i64()))
                    && number.as_f64().is_some_and(|number| self.is_within(number, "minimum", "maximum"))
            }
            Value::String(text) => {
                let matches = |pattern| Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(text));
                self.allows("string")
                    && self.is_within(text.chars().count() as f64, "minLength", "maxLength")
                    && self.text("pattern").is_none_or(matches)
            }
            Value::Array(items) => {
                let is_repeated = |item: &Value| items.iter().filter(|other| *other == item).count() > 1;
                self.allows("array")
                    && self.is_within(items.len() as f64, "minItems", "maxItems")
                    && !(self.has_unique_items() && items.iter().any(is_repeated))
            }
        };
        fits_type
            && (self.list("enum").is_empty() || self.list("enum").contains(value))
            && self.0.get("const").is_none_or(|only| only == value)
            && self.holds_for_an_alternative(|schema| schema.check("", value).is_ok())
    }

    /// Completes the sentence "it must be".
    fn describe(self) -> String {
        if let Some((first, rest)) = self.text("description").and_then(|text| text.split_at_checked(1)) {
            return first.to_lowercase() + rest.trim_end_matches('.');
        }
        let words: Vec<_> =
            self.list("enum").iter().filter_map(Value::as_str).filter(|word| !word.is_empty()).collect();
        if !words.is_empty() {
            return format!("one of {}", words.join(", "));
        }
        let alternatives: Vec<_> = self.list("anyOf").iter().map(|node| Self::resolve(node).describe()).collect();
        if !alternatives.is_empty() {
            return alternatives.join(" or ");
        }
        match self.text("type") {
            Some("integer") => match (self.0.get("minimum"), self.0.get("maximum")) {
                (Some(min), Some(max)) => format!("a whole number from {min} to {max}"),
                (Some(min), None) => format!("a whole number of at least {min}"),
                _ => "a whole number".into(),
            },
            Some("string") if self.0.get("minLength").is_some() => "a string that is not empty".into(),
            Some("string") => "a string".into(),
            Some("array") if self.has_unique_items() => "a list of one or more different items".into(),
            Some("array") if self.0.get("minItems").is_some() => "a list of one or more items".into(),
            Some("array") => "a list".into(),
            Some("object") => r#"a map, such as {"KEY": "VALUE"}"#.into(),
            Some("null") => "null".into(),
            _ if self.allows("boolean") => "true or false".into(),
            _ => format!("valid by the schema {}", self.0),
        }
    }

    fn unknown_key(self, parent: &str, key: &str) -> String {
        let keys = self.keys();
        let similarity = |known: &str| strsim::jaro(&known.to_lowercase(), &key.to_lowercase());
        let nearest = keys.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
        let remedy = match nearest {
            None if key.is_empty() => "a key cannot be empty".into(),
            None => format!(r"{parent} has no entries, and a dot within a key is written \."),
            Some(_) if key.contains('.') => "write each part of the name as a key of its own".into(),
            Some(known) if similarity(known) > MIN_SIMILARITY => format!("did you mean {}?", join(parent, known)),
            Some(_) if parent.is_empty() => format!("the chart has {}", keys.join(", ")),
            Some(_) => format!("{parent} has {}", keys.join(", ")),
        };
        format!("there is no setting {:?}; {remedy}", join(parent, key))
    }

    fn holds_for_an_alternative(self, condition: impl Fn(Self) -> bool) -> bool {
        let alternatives = self.list("anyOf");
        alternatives.is_empty() || alternatives.iter().map(Self::resolve).any(condition)
    }

    fn has_unique_items(self) -> bool {
        self.0.get("uniqueItems") == Some(&Value::Bool(true))
    }

    fn is_within(self, number: f64, lower: &str, upper: &str) -> bool {
        let bound = |keyword: &str| self.0.get(keyword).and_then(Value::as_f64);
        bound(lower).is_none_or(|min| min <= number) && bound(upper).is_none_or(|max| number <= max)
    }

    fn text(self, keyword: &str) -> Option<&'static str> {
        self.0.get(keyword).and_then(Value::as_str)
    }

    fn list(self, keyword: &str) -> &'static [Value] {
        self.0.get(keyword).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }
}

fn join(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}

fn shorten(value: &Value) -> String {
    let mut text = value.to_string();
    if let Some((end, _)) = text.char_indices().nth(SHOWN_CHARACTERS) {
        text.replace_range(end.., "…");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_is_understood(node: &Value) {
        for (keyword, value) in node.as_object().into_iter().flatten() {
            match keyword.as_str() {
                "properties" | "definitions" => value.as_object().unwrap().values().for_each(assert_is_understood),
                "anyOf" => value.as_array().unwrap().iter().for_each(assert_is_understood),
                "items" | "additionalProperties" => assert_is_understood(value),
                "$ref" => assert!(SCHEMA.pointer(&value.as_str().unwrap()[1..]).is_some(), "{value}"),
                "pattern" => assert!(Regex::new(value.as_str().unwrap()).is_ok(), "{value}"),
                "$schema" | "title" | "description" | "type" | "enum" | "const" | "required" | "uniqueItems" => {}
                "minimum" | "maximum" | "minLength" | "maxLength" | "minItems" | "maxItems" => {}
                _ => panic!("the keyword {keyword} is not checked"),
            }
        }
    }

    #[test]
    fn every_keyword_of_the_schema_is_checked() {
        assert_is_understood(&SCHEMA);
    }
}
