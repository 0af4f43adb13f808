//! Selects the exported labels and annotations that a ServiceImport gets. They come from other clusters, whose tenants
//! must not make the object invalid, take it from the mesh, or steer the tools that run in this cluster.

use std::collections::BTreeMap;

use isthmus_mesh::mcs::{MAX_EXPORTED_METADATA, ServiceProperties};

use super::{request::MANAGED_BY_LABEL, syntax};

/// Keys by which Helm and Argo CD decide that an object is theirs, and then change or prune it.
const RESERVED_KEYS: [&str; 2] = [MANAGED_BY_LABEL, "app.kubernetes.io/instance"];
/// The domains, with their subdomains, of the mesh, the MCS API and the tools that apply and prune objects.
const RESERVED_DOMAINS: [&str; 15] = [
    "isthmus.dev",
    "multicluster.kubernetes.io",
    "multicluster.x-k8s.io",
    "kubectl.kubernetes.io",
    "applyset.kubernetes.io",
    "config.kubernetes.io",
    "config.k8s.io",
    "helm.sh",
    "argoproj.io",
    "fluxcd.io",
    "k14s.io",
    "cattle.io",
    "tanka.dev",
    "configmanagement.gke.io",
    "configsync.gke.io",
];

/// The exported labels and annotations, divided into those that are written and those that are not.
#[derive(Debug, Default)]
pub(super) struct ExportedMetadata<'a> {
    pub(super) labels: BTreeMap<&'a str, &'a str>,
    pub(super) annotations: BTreeMap<&'a str, &'a str>,
    /// The keys that are left out.
    pub(super) dropped: Vec<&'a str>,
}

impl<'a> ExportedMetadata<'a> {
    pub(super) fn of(properties: &'a ServiceProperties) -> Self {
        let all = properties.labels.iter().chain(&properties.annotations);
        let fits = all.map(|(key, value)| key.len() + value.len()).sum::<usize>() <= MAX_EXPORTED_METADATA;
        let mut metadata = Self::default();
        for (key, value) in &properties.labels {
            if fits && is_allowed(key) && syntax::is_label_value(value) {
                metadata.labels.insert(key, value);
            } else {
                metadata.dropped.push(key);
            }
        }
        for (key, value) in &properties.annotations {
            // The API server checks the keys of annotations in lower case.
            if fits && is_allowed(&key.to_ascii_lowercase()) {
                metadata.annotations.insert(key, value);
            } else {
                metadata.dropped.push(key);
            }
        }
        metadata
    }
}

fn is_allowed(key: &str) -> bool {
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    let is_within =
        |reserved: &&str| domain.strip_suffix(*reserved).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    syntax::is_qualified_name(key) && !RESERVED_KEYS.contains(&key) && !RESERVED_DOMAINS.iter().any(is_within)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn invalid_and_reserved_entries_are_dropped_and_the_others_stay() {
        let labels = map(&[
            ("app.kubernetes.io/managed-by", "Helm"),
            ("app.kubernetes.io/name", "cart"),
            ("not a key", "a"),
            ("owner", "not a value"),
            ("overwhelm.sh/a", ""),
        ]);
        let annotations = map(&[
            ("Meta.Helm.sh/release-name", "shop"),
            ("kubectl.kubernetes.io/last-applied-configuration", "{}"),
            ("owner", "any text"),
        ]);
        let properties = ServiceProperties { labels, annotations, ..ServiceProperties::default() };
        let metadata = ExportedMetadata::of(&properties);
        assert_eq!(Vec::from_iter(metadata.labels.into_keys()), ["app.kubernetes.io/name", "overwhelm.sh/a"]);
        assert_eq!(Vec::from_iter(metadata.annotations), [("owner", "any text")]);
        assert_eq!(metadata.dropped.len(), 5);
    }

    #[test]
    fn more_than_an_export_may_have_is_dropped() {
        let annotations = map(&[("notes", &"a".repeat(MAX_EXPORTED_METADATA))]);
        let properties = ServiceProperties { annotations, ..ServiceProperties::default() };
        assert_eq!(ExportedMetadata::of(&properties).dropped, ["notes"]);
    }
}
