//! Reads annotations by their Isthmus or Istio name, and collects errors in their values.
//!
//! The Isthmus name takes precedence, so that a pod can have both while it migrates from Istio.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    str::FromStr,
};

use crate::{
    names::{
        DATAPLANE_MODE, INJECT, ISTHMUS_PREFIX, ISTIO_DATAPLANE_MODE, ISTIO_INJECT, ISTIO_REVISION, ISTIO_TEMPLATES,
        STATUS,
    },
    pod::Pod,
    spelling::resembles,
};

/// Unread annotations of the domains of Istio and Isthmus are reported, except those for Istio's own tools.
const ISTIO: &str = "istio.io";
const ISTIO_TOOL_PREFIXES: [&str; 3] = ["galley.istio.io/", "operator.istio.io/", "install.operator.istio.io/"];
/// Annotations that other modules read: the choice of injection, and the status.
const READ_ELSEWHERE: [&str; 5] = [INJECT, ISTIO_INJECT, STATUS, ISTIO_REVISION, ISTIO_TEMPLATES];
/// Supported labels: the choice of a waypoint, of injection or of ambient mode, the subzone for locality settings, and
/// those that the sidecar reads for its metrics.
const KNOWN_LABELS: [&str; 10] = [
    "istio.io/use-waypoint",
    "istio.io/use-waypoint-namespace",
    DATAPLANE_MODE,
    ISTIO_DATAPLANE_MODE,
    INJECT,
    ISTIO_INJECT,
    ISTIO_REVISION,
    "topology.istio.io/subzone",
    "service.istio.io/canonical-name",
    "service.istio.io/canonical-revision",
];
/// Istio's label for a locality, which has no domain.
const ISTIO_LOCALITY: &str = "istio-locality";

/// The name of an annotation without the prefix. Isthmus and Istio use the same name with different prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    istio: Option<&'static str>,
    name: &'static str,
}

impl Key {
    /// An annotation that Istio has under `sidecar.istio.io/`.
    #[must_use]
    pub const fn sidecar(name: &'static str) -> Self {
        Self { istio: Some("sidecar.istio.io/"), name }
    }

    /// An annotation that Istio has under `traffic.sidecar.istio.io/`.
    #[must_use]
    pub const fn traffic(name: &'static str) -> Self {
        Self { istio: Some("traffic.sidecar.istio.io/"), name }
    }

    /// An annotation that Istio has under `prometheus.istio.io/`.
    #[must_use]
    pub const fn prometheus(name: &'static str) -> Self {
        Self { istio: Some("prometheus.istio.io/"), name }
    }

    /// An annotation that Istio has as a field of `proxy.istio.io/config`.
    #[must_use]
    pub const fn isthmus(name: &'static str) -> Self {
        Self { istio: None, name }
    }

    /// Returns the full name under which Istio reads the annotation, if it does.
    #[must_use]
    pub fn istio_name(self) -> Option<String> {
        self.istio.map(|prefix| format!("{prefix}{}", self.name))
    }

    /// Returns the full names, that of Isthmus first.
    fn names(self) -> impl Iterator<Item = String> {
        [Some(ISTHMUS_PREFIX), self.istio].into_iter().flatten().map(move |prefix| format!("{prefix}{}", self.name))
    }
}

/// A value of `true` or `false`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bool(pub bool);

impl FromStr for Bool {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self).map_err(|_| "is neither true nor false; write one of them")
    }
}

/// An annotation with an invalid value. The pod is not injected, because its sidecar would differ from what the owner
/// wants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("metadata.annotations[{key:?}]: {value:?} {reason}")]
pub struct InvalidAnnotation {
    /// The annotation.
    pub key: String,
    /// Its value.
    pub value: String,
    /// What is wrong, and what would be valid.
    pub reason: String,
}

/// Reads the annotations of a pod, and collects all errors.
#[derive(Debug)]
pub struct Annotations<'a> {
    all: BTreeMap<&'a str, &'a str>,
    labels: BTreeMap<&'a str, &'a str>,
    read_names: BTreeSet<String>,
    /// Annotations with an invalid value.
    pub errors: Vec<InvalidAnnotation>,
    /// Settings that are not supported, in a sentence each.
    pub warnings: Vec<String>,
}

impl<'a> Annotations<'a> {
    /// Starts to read the annotations of a pod.
    #[must_use]
    pub fn from_pod(pod: Pod<'a>) -> Self {
        let (all, labels) = (pod.annotations(), pod.labels());
        Self { all, labels, read_names: BTreeSet::new(), errors: Vec::new(), warnings: Vec::new() }
    }

    /// Starts to read annotations that were kept of a pod.
    pub(crate) fn from_map(annotations: &'a BTreeMap<String, String>) -> Self {
        let all = annotations.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        Self { all, labels: BTreeMap::new(), read_names: BTreeSet::new(), errors: Vec::new(), warnings: Vec::new() }
    }

    /// Returns the value of an annotation. If it is invalid, records an error and returns `None`.
    pub fn read<T: FromStr<Err: Display>>(&mut self, key: Key) -> Option<T> {
        let (name, text) = self.find(key)?;
        self.parse(name, text)
    }

    /// Does the same for an annotation that has only one name.
    pub(crate) fn read_named<T: FromStr<Err: Display>>(&mut self, name: &str) -> Option<T> {
        let text = self.text(name)?;
        self.parse(name.to_owned(), text)
    }

    fn parse<T: FromStr<Err: Display>>(&mut self, name: String, text: &str) -> Option<T> {
        match text.parse() {
            Ok(value) => Some(value),
            Err(error) => {
                self.errors.push(InvalidAnnotation { key: name, value: text.to_owned(), reason: error.to_string() });
                None
            }
        }
    }

    /// Returns true if an annotation has been read, and its value was invalid.
    pub(crate) fn is_invalid(&self, key: Key) -> bool {
        key.names().any(|name| self.errors.iter().any(|error| error.key == name))
    }

    /// Records an error for an annotation whose value conflicts with another.
    pub fn reject(&mut self, key: Key, reason: String) {
        if let Some((key, value)) = self.find(key) {
            self.errors.push(InvalidAnnotation { key, value: value.to_owned(), reason });
        }
    }

    /// Returns the text of an annotation by its full name.
    pub fn text(&mut self, name: &str) -> Option<&'a str> {
        let text = self.all.get(name).copied()?;
        self.read_names.insert(name.to_owned());
        Some(text)
    }

    /// Takes these labels as supported.
    pub(crate) fn accept_labels(&mut self, names: &[&str]) {
        self.labels.retain(|name, _| !names.contains(name));
    }

    /// Adds a warning for each annotation or label for a mesh that was not read. To be called last.
    pub fn report_unread(&mut self) {
        let is_read = |name: &str| self.read_names.contains(name) || READ_ELSEWHERE.contains(&name);
        let annotations = self.all.keys().filter(|name| is_mesh_key(name) && !is_read(name));
        let labels = self.labels.keys().filter(|name| is_mesh_key(name) && !KNOWN_LABELS.contains(name));
        let warning = |object: &str, name: &str| format!("{object} {name} is not supported by this mesh");
        let annotations = annotations.map(|name| warning("annotation", name));
        let unread: Vec<_> = annotations.chain(labels.map(|name| warning("label", name))).collect();
        self.warnings.extend(unread);
    }

    fn find(&mut self, key: Key) -> Option<(String, &'a str)> {
        let mut found = None;
        for name in key.names() {
            if let Some(text) = self.text(&name) {
                found.get_or_insert((name, text));
            }
        }
        found
    }
}

/// Returns true if a label or an annotation has a domain of Istio or Isthmus, or one like `isthmus.io`.
fn is_mesh_key(name: &str) -> bool {
    let domain = name.split_once('/').map(|(domain, _)| domain);
    let is_istios = domain
        .and_then(|domain| domain.strip_suffix(ISTIO))
        .is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'));
    let is_of_tools = ISTIO_TOOL_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    let is_like_own = domain.is_some_and(|domain| resembles(domain.rsplit('.').nth(1).unwrap_or(domain), "isthmus"));
    is_like_own || name == ISTIO_LOCALITY || (is_istios && !is_of_tools)
}
