//! A mesh file as it is written (docs/start/mesh-file.md). Values that are checked later keep their lines.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use isthmus_mesh::name::ClusterName;
use isthmus_runtime::config::{ConfigError, parse_yaml};
use serde::{Deserialize, Deserializer};
use serde_saphyr::Spanned;

/// Messages of the parser, and what they mean to the author of a file.
const EXPLANATIONS: [(&str, &str); 4] = [
    ("expected sequence start", "expected a list such as [a, b]"),
    ("expected mapping start", "expected fields such as `name: value`, with a plain space after the colon,"),
    ("cannot deserialize null into string; use Option<String>", "expected a value, or \"\" for an empty one,"),
    ("unexpected end of input", "expected a list of `clusters`"),
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    pub(super) clusters: Spanned<Vec<Spanned<ClusterEntry>>>,
    #[serde(default)]
    pub(super) programs: Vec<ProgramEntry>,
    #[serde(default)]
    pub(super) config: Vec<Spanned<PathBuf>>,
}

impl Document {
    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let mut parsed = parse_yaml(path, text);
        if let Err(ConfigError::Invalid { reason, line, .. }) = &mut parsed {
            *reason = reason.replace(&format!("at line {line}, column"), "at column");
            for (message, explanation) in EXPLANATIONS {
                *reason = reason.replace(message, explanation);
            }
        }
        parsed
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterEntry {
    pub(super) name: ClusterName,
    pub(super) region: Option<String>,
    #[serde(default)]
    pub(super) zones: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct ProgramEntry {
    pub(super) name: Spanned<String>,
    pub(super) command: Spanned<Vec<String>>,
    pub(super) clusters: Option<Spanned<Vec<String>>>,
    pub(super) replicas: Option<Spanned<usize>>,
    pub(super) namespace: Option<String>,
    pub(super) service_account: Option<String>,
    #[serde(default, deserialize_with = "map_or_null")]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "map_or_null")]
    pub(super) env: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) ports: Vec<Spanned<String>>,
    #[serde(default)]
    pub(super) export: bool,
    #[serde(default)]
    pub(super) forward: Vec<Spanned<String>>,
}

/// A map whose entries are all commented out is null in YAML.
fn map_or_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    Ok(Option::<BTreeMap<String, String>>::deserialize(deserializer)?.unwrap_or_default())
}
