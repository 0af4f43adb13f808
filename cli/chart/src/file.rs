//! Files of values, as `helm --values` takes them.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use crate::{
    error::Error,
    schema::Schema,
    settings::{self, Setting},
    values, yaml,
};

/// The most that is read of a file. The chart's own `values.yaml` has 18 KiB.
const MAX_MIB: u64 = 1;

/// The merged and checked content of any number of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValuesFile(Value);

impl ValuesFile {
    /// Reads files, of which the later ones take precedence. The path `-` is standard input.
    ///
    /// # Errors
    /// If a file cannot be read, is larger than 1 MiB, or has an unknown or invalid value.
    pub fn read(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut merged = json!({});
        for path in paths {
            let is_stdin = path == Path::new("-");
            let name = if is_stdin { "standard input".into() } else { path.display().to_string() };
            let bytes = if is_stdin { read_limited(io::stdin()) } else { File::open(path).and_then(read_limited) };
            let bytes = bytes.map_err(|error| format!("cannot read it: {error}; name a YAML file with values"));
            let content = bytes.and_then(|bytes| parse(&bytes)).map_err(|reason| Error::File { name, reason })?;
            values::merge(&mut merged, &content);
        }
        Ok(Self(merged))
    }

    /// Returns a value by its name, such as `crds.keep`.
    pub fn get(&self, name: &str) -> Option<&Value> {
        values::get(&self.0, name)
    }

    /// Returns a string by its name, such as `cluster.name`, unless it is empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    /// Returns the earlier settings with these values merged into them. The values that are no settings, such as the
    /// name of the cluster and the image, are left to the caller.
    pub fn over(&self, earlier: &[Setting]) -> Vec<Setting> {
        let mut all = settings::to_values(earlier);
        values::merge(&mut all, &self.0);
        let is_given = |name: &str| self.get(name).is_some_and(|value| *value != json!({}));
        let kept: Vec<_> = earlier.iter().filter(|setting| !is_given(setting.name())).cloned().collect();
        let given: Vec<_> = settings::all_names()
            .filter(|name| is_given(name))
            .filter_map(|name| Some(Setting::from_value(name, values::get(&all, name)?)))
            .collect();
        settings::merge(&kept, &given)
    }
}

fn read_limited(source: impl Read) -> io::Result<Vec<u8>> {
    let limit = MAX_MIB << 20;
    let mut bytes = vec![];
    if source.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(io::Error::other(format!("it is larger than {MAX_MIB} MiB")));
    }
    Ok(bytes)
}

fn parse(bytes: &[u8]) -> Result<Value, String> {
    let text = decode(bytes).ok_or("it is neither UTF-8 nor UTF-16; save it as UTF-8")?;
    let mut merged = json!({});
    for document in yaml::documents(&text).map_err(|reason| format!("it is not valid YAML: {reason}"))? {
        if !document.is_object() {
            return Err("it is not a map of values; write lines such as `log: debug`".into());
        }
        Schema::root().check("", &document)?;
        check_sections(&document)?;
        values::merge(&mut merged, &document);
    }
    Ok(merged)
}

/// Decodes text by its byte order mark. Windows PowerShell writes UTF-16 when output is redirected.
fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>().ok()
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }
}

/// Refuses a section that is `null`, which usually means that its keys were commented out. Helm deletes the section's
/// defaults, and then fails in a template.
fn check_sections(document: &Value) -> Result<(), String> {
    let mut sections = values::names().flat_map(|name| name.match_indices('.').filter_map(|(end, _)| name.get(..end)));
    match sections.find(|section| values::get(document, section) == Some(&Value::Null)) {
        Some(section) => Err(format!("{section} is empty, which would delete all its defaults; remove its line")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
