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
    /// A user has given `null` for an entry that takes any text. In a record that word is a text, as earlier releases
    /// meant it, so [`merge`] carries the deletion out and does not keep this setting.
    is_deletion: bool,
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
    pub fn from_value(key: &str, value: &Value) -> Self {
        let setting = |value| Self { key: key.to_owned(), value, is_deletion: false };
        let plain = text::plain(value).map(setting).filter(|plain| plain.typed_value() == *value);
        plain.unwrap_or_else(|| setting(value.to_string()))
    }

    fn typed_value(&self) -> Value {
        // Earlier releases have recorded entries without asking the schema.
        let schema = Schema::at(&split(&self.key)).unwrap_or(Schema::ANY);
        if self.is_deletion {
            Value::Null
        } else if self.key == self.name() {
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
        check_has_no_index(text)?;
        let mut setting = Self::try_from(text.to_owned())?;
        let schema = Schema::at(&split(&setting.key)).map_err(Error::Invalid)?;
        setting.is_deletion = setting.value == "null" && setting.typed_value().is_string();
        // In JSON, commas and backslashes have their own meaning.
        if serde_json::from_str::<Value>(&setting.value).is_err() {
            check_is_single(&setting)?;
            if schema.allows("string") {
                setting.value = setting.value.replace(r"\,", ",");
            }
        }
        let value = setting.typed_value();
        if !value.is_null() {
            schema.check(&setting.key, &value).map_err(Error::Invalid)?;
        }
        Ok(setting)
    }
}

/// Refuses Helm's `list[0]=x`, and shows the form that sets the whole list.
fn check_has_no_index(text: &str) -> Result<(), Error> {
    let Some((key, value)) = text.split_once('=') else { return Ok(()) };
    let Some((list, indexed)) = key.split_once('[') else { return Ok(()) };
    name_of(list)?;
    let value = serde_json::from_str(value).unwrap_or_else(|_| Value::from(value));
    // Each part is an index with the keys that follow it, such as `0].name`.
    let whole = indexed.rsplit('[').fold(value, |inner, part| match part.split_once("].") {
        Some((_, keys)) => json!([values::nest(&split(keys), inner)]),
        None => json!([inner]),
    });
    Err(Error::Invalid(format!(
        "{key} has an index, but a list is set as a whole; write all its items, as in --set '{list}={whole}'"
    )))
}

/// Refuses a value in which Helm would see a second setting. A key without a dot is no sign of one, because log filters
/// and lists of tags have such words.
fn check_is_single(setting: &Setting) -> Result<(), Error> {
    let text = setting.value.replace(r"\,", "\0");
    let mut keys = text.split(',').skip(1).filter_map(|part| Some(part.split_once('=')?.0));
    match keys.find(|key| key.contains('.') && values::names().any(|name| is_within(key, name))) {
        Some(key) => Err(Error::Invalid(format!(
            r"a comma does not separate settings, so {key} would be part of the value of {}; give each setting its own --set, or write \, to keep the comma in the value",
            setting.key
        ))),
        None => Ok(()),
    }
}

/// Parses a recorded setting. Its value is not checked again, so that a stricter schema never prevents an upgrade.
impl TryFrom<String> for Setting {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        let no_value = || Error::Invalid(format!("{text:?} has no value; write KEY=VALUE, such as gateway.replicas=3"));
        let (key, value) = text.split_once('=').ok_or_else(no_value)?;
        name_of(key)?;
        Ok(Self { key: key.to_owned(), value: value.to_owned(), is_deletion: false })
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
        if setting.is_deletion {
            merged = delete_entry(&merged, setting);
            continue;
        }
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
    let kept = without(settings, key);
    if kept.len() == settings.len() {
        Schema::at(&split(key)).map_err(Error::Invalid)?;
    }
    Ok(kept)
}

/// Deletes an entry of a map. If the entry has a default, the map is recorded as JSON, where `null` is no text.
fn delete_entry(settings: &[Setting], deletion: &Setting) -> Vec<Setting> {
    if split(&deletion.key).iter().try_fold(values::defaults(), |value, key| value.get(key)).is_none() {
        return without(settings, &deletion.key);
    }
    let name = deletion.name();
    let mut whole = values::get(&to_values(settings), name).cloned().unwrap_or_default();
    values::merge(&mut whole, &deletion.to_json());
    let mut kept = without(settings, name);
    kept.push(Setting::from_value(name, &whole));
    kept
}

fn without(settings: &[Setting], key: &str) -> Vec<Setting> {
    let path = split(key);
    let mut kept: Vec<_> = settings.iter().filter(|setting| !is_within(&setting.key, key)).cloned().collect();
    // The key may be an entry of a map that was set as a whole.
    for setting in &mut kept {
        let Some([parents @ .., last]) = path.strip_prefix(split(&setting.key).as_slice()) else { continue };
        let mut whole = setting.typed_value();
        let parent = parents.iter().try_fold(&mut whole, |value, key| value.get_mut(key));
        if parent.and_then(|parent| parent.as_object_mut()?.remove(last)).is_some() {
            setting.value = whole.to_string();
        }
    }
    kept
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
