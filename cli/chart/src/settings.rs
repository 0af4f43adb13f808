//! Values of the chart as `KEY=VALUE`. `--set` takes this form, and an installation records all its values in it.

mod text;

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{error::Error, schema::Schema, values};

/// A value of the chart, or an entry of one that is a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Setting {
    /// The name in the chart, or the path of an entry, such as `gateway.podLabels.team`. A dot within a key is `\.`.
    pub key: String,
    /// The value as it was given.
    pub value: String,
}

impl Setting {
    /// Returns the name of the chart's value, also for an entry of a map.
    pub fn name(&self) -> &'static str {
        name_of(&self.key).unwrap_or_default()
    }

    /// Returns the chart's value. For an entry of a map, that is a map with only this entry.
    pub fn to_json(&self) -> Value {
        let entry: Vec<_> = split(&self.key).into_iter().skip(self.name().split('.').count()).collect();
        values::nest(&entry, self.typed_value())
    }

    /// Writes a value in the form of earlier releases where that loses nothing, so that they can read the record.
    pub(crate) fn from_value(key: &str, value: &Value) -> Self {
        let setting = |value| Self { key: key.to_owned(), value };
        let plain = text::plain(value).map(setting).filter(|plain| plain.typed_value() == *value);
        plain.unwrap_or_else(|| setting(value.to_string()))
    }

    fn typed_value(&self) -> Value {
        // Earlier releases have recorded entries without asking the schema.
        let schema = Schema::at(&split(&self.key)).unwrap_or(Schema::ANY);
        if self.key == self.name() {
            text::parse_value(&self.key, schema, &self.value)
        } else {
            text::parse_entry(schema, &self.value)
        }
    }
}

/// Parses a user's setting, and checks it against the schema.
impl FromStr for Setting {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let setting = Self::try_from(text.to_owned())?;
        let schema = Schema::at(&split(&setting.key)).map_err(Error::Invalid)?;
        let value = setting.typed_value();
        if !value.is_null() {
            schema.check(&setting.key, &value).map_err(Error::Invalid)?;
        }
        Ok(setting)
    }
}

/// Parses a recorded setting. Its value is not checked again, so that a stricter schema never prevents an upgrade.
impl TryFrom<String> for Setting {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        let no_value = || Error::Invalid(format!("{text:?} has no value; write KEY=VALUE, such as gateway.replicas=3"));
        let (key, value) = text.split_once('=').ok_or_else(no_value)?;
        name_of(key)?;
        Ok(Self { key: key.to_owned(), value: value.to_owned() })
    }
}

impl From<Setting> for String {
    fn from(setting: Setting) -> Self {
        format!("{}={}", setting.key, setting.value)
    }
}

/// Returns the names of all settings.
pub fn all_names() -> impl Iterator<Item = &'static str> {
    values::names().filter(|name| replacement(name).is_none())
}

/// Returns the settings as the content of a file of values.
pub fn to_values(settings: &[Setting]) -> Value {
    let mut all = json!({});
    for setting in settings {
        values::merge(&mut all, &values::nest(&split(&setting.key), setting.typed_value()));
    }
    all
}

/// Merges settings; for the same key, the later one wins.
pub fn merge(earlier: &[Setting], later: &[Setting]) -> Vec<Setting> {
    let mut merged = earlier.to_vec();
    for setting in later {
        merged.retain(|other| other.key != setting.key);
        merged.push(setting.clone());
    }
    merged.sort_by(|a, b| a.key.cmp(&b.key));
    merged
}

/// Returns the settings without a key, so that it has its default again. The key of a map also removes its entries.
///
/// # Errors
/// If there is no such setting.
pub fn remove(settings: &[Setting], key: &str) -> Result<Vec<Setting>, Error> {
    name_of(key)?;
    let path = split(key);
    let mut kept: Vec<_> = settings.iter().filter(|setting| !is_within(&setting.key, key)).cloned().collect();
    if kept.len() == settings.len() {
        Schema::at(&path).map_err(Error::Invalid)?;
    }
    // The key may be an entry of a map that was set as a whole.
    for setting in &mut kept {
        let Some([parents @ .., last]) = path.strip_prefix(split(&setting.key).as_slice()) else { continue };
        let mut whole = setting.typed_value();
        let parent = parents.iter().try_fold(&mut whole, |value, key| value.get_mut(key));
        if parent.and_then(|parent| parent.as_object_mut()?.remove(last)).is_some() {
            setting.value = whole.to_string();
        }
    }
    Ok(kept)
}

/// Returns the option to use for a value of the chart that is not a setting.
fn replacement(name: &str) -> Option<&'static str> {
    match name {
        "cluster.name" => Some("--cluster NAME of `isthmus install`"),
        "mesh.domain" => Some("--mesh DOMAIN of `isthmus install`"),
        "crds.keep" => Some("--keep-crds of `isthmus uninstall`"),
        "image.digest" => Some("--image NAME@DIGEST"),
        "image.repository" | "image.tag" => Some("--image NAME:TAG"),
        _ => None,
    }
}

fn name_of(key: &str) -> Result<&'static str, Error> {
    if let Some(name) = all_names().find(|name| is_within(key, name)) {
        return Ok(name);
    }
    if let Some(option) = replacement(key) {
        return Err(Error::Invalid(format!("{key} cannot be set with --set; use {option}")));
    }
    let keys = Schema::at(&split(key)).map_err(Error::Invalid)?.keys().join(", ");
    let remedy = if keys.is_empty() { "the chart ignores it".into() } else { format!("name one of its keys: {keys}") };
    Err(Error::Invalid(format!("there is no setting {key:?}; {remedy}")))
}

fn is_within(key: &str, parent: &str) -> bool {
    key.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn split(key: &str) -> Vec<String> {
    key.replace(r"\.", "\0").split('.').map(|part| part.replace('\0', ".")).collect()
}

#[cfg(test)]
mod tests;
