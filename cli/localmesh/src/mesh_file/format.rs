//! A mesh file as it is written (docs/local/mesh-file.md). Values that are checked later keep their lines.

use std::{collections::BTreeMap, path::PathBuf};

use isthmus_mesh::name::ClusterName;
use serde::{Deserialize, Deserializer};
use serde_saphyr::Spanned;

use super::{
    explanations::explain,
    shapes::{Extensible, Shape},
    source::Mistake,
};

pub(super) type DependsOn = Shape<String, BTreeMap<String, Option<Extensible<Dependency>>>>;
pub(super) type EnvironmentEntry = Shape<String, BTreeMap<String, Option<String>>>;
pub(super) type DnsHosts = Shape<String, BTreeMap<String, Spanned<String>>>;
pub(super) type EnvFiles = Shape<Shape<String, EnvFile>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    pub(super) clusters: Spanned<Vec<Spanned<Extensible<ClusterEntry>>>>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) programs: Vec<Extensible<ProgramEntry>>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) config: Vec<Spanned<PathBuf>>,
    pub(super) ingress: Option<Spanned<Shape<String, IngressEntry>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IngressEntry {
    pub(super) dns: Option<Spanned<DnsEntry>>,
}

/// The chart's values `ingress.dns`. The addresses are those of the mesh.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DnsEntry {
    pub(super) zone: Spanned<String>,
    pub(super) clusters: Option<Spanned<DnsHosts>>,
    pub(super) names: Spanned<DnsHosts>,
    pub(super) ttl: Option<Spanned<String>>,
}

impl Document {
    pub(super) fn parse(text: &str) -> Result<Self, Mistake> {
        // All programs may well share one anchor.
        let budget = serde_saphyr::budget! { enforce_alias_anchor_ratio: false, max_nodes: 250_000 };
        // As in Docker Compose, a number or a boolean may have quotes.
        let options = serde_saphyr::options! { strict_booleans: true, coerce_quoted_scalars: true, budget: budget };
        let parsed = serde_saphyr::from_str_with_options(text, options);
        parsed.map(|Extensible(document)| document).map_err(|error| explain(text, &error))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterEntry {
    pub(super) name: ClusterName,
    pub(super) region: Option<String>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) zones: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProgramEntry {
    pub(super) name: Spanned<String>,
    pub(super) command: Spanned<Shape>,
    pub(super) working_dir: Option<Spanned<String>>,
    pub(super) environment: Option<Spanned<EnvironmentEntry>>,
    pub(super) env_file: Option<Spanned<EnvFiles>>,
    pub(super) depends_on: Option<Spanned<DependsOn>>,
    pub(super) restart: Option<Spanned<String>>,
    pub(super) stop_signal: Option<Spanned<String>>,
    pub(super) stop_grace_period: Option<Spanned<String>>,
    pub(super) clusters: Option<Spanned<Vec<String>>>,
    pub(super) replicas: Option<Spanned<usize>>,
    pub(super) namespace: Option<String>,
    #[serde(alias = "serviceAccount")]
    pub(super) service_account: Option<String>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) env: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) ports: Vec<Spanned<String>>,
    #[serde(default)]
    pub(super) export: bool,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) forward: Vec<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EnvFile {
    pub(super) path: String,
    pub(super) required: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Dependency {
    pub(super) condition: Condition,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Condition {
    #[serde(rename = "service_started")]
    Started,
    #[serde(rename = "service_healthy")]
    Healthy,
    #[serde(rename = "service_completed_successfully")]
    Completed,
}

/// A map or a list whose entries are all commented out is null in YAML.
fn empty_if_null<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}
