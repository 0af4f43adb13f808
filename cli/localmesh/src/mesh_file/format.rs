//! A mesh file as it is written (docs/start/mesh-file.md). Values that are checked later keep their lines.

use std::{collections::BTreeMap, path::PathBuf};

use isthmus_core::name::ClusterName;
use serde::Deserialize;
use serde_saphyr::Spanned;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    pub(super) clusters: Spanned<Vec<Spanned<ClusterEntry>>>,
    #[serde(default)]
    pub(super) programs: Vec<ProgramEntry>,
    #[serde(default)]
    pub(super) config: Vec<Spanned<PathBuf>>,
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
    #[serde(default)]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) env: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) ports: Vec<Spanned<String>>,
    #[serde(default)]
    pub(super) export: bool,
    #[serde(default)]
    pub(super) forward: Vec<Spanned<String>>,
}
