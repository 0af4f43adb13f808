//! Settings of an installation (`--set KEY=VALUE`): the values of the Helm chart, by their names in the chart.
//!
//! | module | content |
//! | --- | --- |
//! | [`catalog`] | all settings |
//! | [`value_type`] | types of values, and their validation |

mod catalog;
mod value_type;

use std::str::FromStr;

use anyhow::{Context, Error, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use value_type::Address;
pub use value_type::parse_addresses;

/// A known setting with a valid value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Setting {
    /// Name in the chart, or the path of an entry, such as `gateway.podLabels.team`.
    pub key: String,
    /// Value as it was given.
    pub value: String,
}

impl FromStr for Setting {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let no_value = || format!("{text:?} has no value; write KEY=VALUE, such as gateway.replicas=3");
        let (key, value) = text.split_once('=').with_context(no_value)?;
        let setting = Self { key: key.to_owned(), value: value.to_owned() };
        let Some((spec, path)) = catalog::find(key) else {
            if let Some(option) = catalog::replacement(key) {
                bail!("{key} cannot be set with --set; use {option}");
            }
            bail!("there is no setting {key:?}, only {}", catalog::join_names());
        };
        let expected = if path.is_empty() {
            spec.value_type.mismatch(value)
        } else {
            spec.value_type.entry_mismatch(&path, value)
        };
        if let Some(expected) = expected {
            bail!("{key} ({}) cannot be {value:?}; it must be {expected}", spec.description);
        }
        Ok(setting)
    }
}

impl Setting {
    /// Returns the name of the chart's value, also for an entry of a map.
    pub fn name(&self) -> &'static str {
        catalog::find(&self.key).map_or("", |(spec, _)| spec.name)
    }

    /// Returns the value of a map or a list as JSON. For an entry of a map, it is a map with only this entry.
    ///
    /// # Errors
    /// Fails if the value is not JSON.
    pub fn to_json(&self) -> Result<Value> {
        let path = catalog::find(&self.key).map(|(_, path)| path).unwrap_or_default();
        if path.is_empty() {
            return serde_json::from_str(&self.value).with_context(|| format!("{} is not JSON", self.key));
        }
        Ok(path.iter().rev().fold(json!(self.value), |value, key| json!({ key.as_str(): value })))
    }

    /// Returns the items of a list, which are separated by commas.
    pub fn items(&self) -> Vec<&str> {
        self.value.split_terminator(',').collect()
    }
}

impl TryFrom<String> for Setting {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Setting> for String {
    fn from(setting: Setting) -> Self {
        format!("{}={}", setting.key, setting.value)
    }
}

/// Returns the names of all settings.
pub fn all_names() -> impl Iterator<Item = &'static str> {
    catalog::all().map(|spec| spec.name)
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
/// If there is no such setting, or if the key is an entry of a map that was set as a whole.
pub fn remove(settings: &[Setting], key: &str) -> Result<Vec<Setting>> {
    let unknown = || format!("there is no setting {key:?}, only {}", catalog::join_names());
    let (spec, _) = catalog::find(key).with_context(unknown)?;
    let is_removed =
        |setting: &&Setting| setting.key.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let kept: Vec<_> = settings.iter().filter(|setting| !is_removed(setting)).cloned().collect();
    if kept.len() == settings.len() && kept.iter().any(|setting| setting.key == spec.name) {
        bail!("{} was set as a whole; set it again without the entry {key}", spec.name);
    }
    Ok(kept)
}

#[cfg(test)]
mod tests;
