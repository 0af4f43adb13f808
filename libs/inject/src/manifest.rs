//! Injects the workloads in a file, like the webhook, but without a cluster.
//!
//! The user has asked for injection, so every workload gets a sidecar unless it or its namespace opts out. All other
//! objects stay unchanged, byte for byte.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    decide::{Decision, Namespace, decide},
    inject::{Error, inject_template, remove},
    names::{INJECT, ISTIO_INJECTION, ISTIO_REVISION},
    values::Values,
    workload::{self, Workload, unknown_workloads, workloads},
};

/// The namespace of an object that has none, unless the user names another one.
const DEFAULT_NAMESPACE: &str = "default";

/// The reason for an object that contains a pod template but is of an unknown kind.
const UNKNOWN_KIND: &str =
    "what makes pods of an object of this kind is not known here; its pods get their sidecar from the webhook";

/// A document of a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    /// Its first line, from 1.
    pub line: usize,
    /// Its text.
    pub text: String,
    /// Its parsed value.
    pub value: Value,
}

/// The result for a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has a sidecar now. With the settings that are not supported, in a sentence each.
    Injected(Vec<String>),
    /// It has no sidecar. With the reason.
    Skipped(String),
}

/// A workload with its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkloadResult {
    /// The first line of its document.
    pub line: usize,
    /// Its kind and name.
    pub title: String,
    /// The result.
    pub outcome: Outcome,
}

/// The reason why a file cannot be injected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// It is not valid YAML.
    #[error("line {line}: invalid YAML: {reason}")]
    Yaml {
        /// The line, from 1.
        line: usize,
        /// The parser's message.
        reason: String,
    },
    /// A workload cannot be injected.
    #[error("line {line}: {title}: {source}")]
    Workload {
        /// The first line of its document.
        line: usize,
        /// Its kind and name.
        title: String,
        /// The reason.
        source: Error,
    },
}

/// Parses the documents of a file. Those that contain only comments are left out.
///
/// # Errors
/// Returns [`ManifestError::Yaml`] for invalid YAML.
pub fn documents(text: &str) -> Result<Vec<Document>, ManifestError> {
    let mut texts = vec![(1, String::new())];
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        // A line of `---` separates documents (YAML 1.2, 9.1.4).
        if line.trim_end() == "---" || line.starts_with("--- #") {
            texts.push((number + 1, String::new()));
        } else if let Some((_, text)) = texts.last_mut() {
            text.push_str(line);
        }
    }
    let has_content =
        |text: &str| text.lines().any(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    texts.into_iter().filter(|(_, text)| has_content(text)).map(|(line, text)| parse_document(line, text)).collect()
}

fn parse_document(line: usize, text: String) -> Result<Document, ManifestError> {
    // Like kubectl: `defaultMode: 0644` is octal.
    let options = serde_saphyr::options! { legacy_octal_numbers: true };
    match serde_saphyr::from_str_with_options::<Value>(&text, options) {
        Ok(value) => Ok(Document { line, text, value }),
        Err(error) => {
            let at = error.location().and_then(|at| usize::try_from(at.line()).ok()).unwrap_or(1);
            let reason = error.without_snippet().to_string();
            Err(ManifestError::Yaml { line: line + at.saturating_sub(1), reason })
        }
    }
}

/// Injects all workloads. `namespace` applies to objects that have none. The text of a changed document is cleared, and
/// only its value counts.
///
/// # Errors
/// Returns an error for each workload that cannot be injected. The documents must not be used then.
pub fn inject_all(
    documents: &mut [Document],
    namespace: Option<&str>,
    values: &Values,
) -> Result<Vec<WorkloadResult>, Vec<ManifestError>> {
    let (mut notes, mut errors) = (vec![], vec![]);
    let namespaces = namespaces(documents);
    for document in documents {
        let line = document.line;
        let before = document.value.clone();
        let left = |title| WorkloadResult { line, title, outcome: Outcome::Skipped(UNKNOWN_KIND.into()) };
        notes.extend(unknown_workloads(&before).into_iter().map(left));
        for mut workload in workloads(&mut document.value) {
            let name = workload.namespace.as_deref().or(namespace).unwrap_or(DEFAULT_NAMESPACE).to_owned();
            let labels = with_revision(namespaces.get(&name), values);
            match inject_workload(&mut workload, Namespace { name: &name, labels: &labels }, values) {
                Ok(outcome) => notes.push(WorkloadResult { line, title: workload.title, outcome }),
                Err(source) => errors.push(ManifestError::Workload { line, title: workload.title, source }),
            }
        }
        if document.value != before {
            document.text.clear();
        }
    }
    if errors.is_empty() { Ok(notes) } else { Err(errors) }
}

fn inject_workload(workload: &mut Workload<'_>, namespace: Namespace<'_>, values: &Values) -> Result<Outcome, Error> {
    match decide(workload.pod, namespace, values) {
        Decision::Inject => {
            let injected = inject_template(workload.pod, workload.name.as_deref(), values)?;
            *workload.pod = injected.pod;
            Ok(Outcome::Injected(injected.warnings))
        }
        Decision::Skip(reason) => Ok(Outcome::Skipped(reason.to_string())),
        Decision::Refuse(reason) => {
            let (before, bare) = (&*workload.pod, remove(workload.pod)?);
            let end = if bare == *before { "" } else { "; its existing sidecar was removed" };
            *workload.pod = bare;
            Ok(Outcome::Skipped(format!("{reason}{end}")))
        }
    }
}

type Labels = BTreeMap<String, String>;

/// Returns the labels of the namespaces that are defined in the file.
fn namespaces(documents: &[Document]) -> BTreeMap<String, Labels> {
    let of = |document: &Document| {
        let (value, metadata) = (&document.value, document.value.get("metadata")?);
        let labels = metadata.get("labels").and_then(Value::as_object).into_iter().flatten();
        let labels = labels.filter_map(|(key, label)| Some((key.clone(), label.as_str()?.to_owned()))).collect();
        let name = metadata.get("name").filter(|_| workload::kind(value) == ("", "Namespace"))?.as_str()?;
        Some((name.to_owned(), labels))
    };
    documents.iter().filter_map(of).collect()
}

/// Adds the label of this revision if the namespace does not choose, because the user has asked for injection.
fn with_revision(known: Option<&Labels>, values: &Values) -> Labels {
    let mut labels = known.cloned().unwrap_or_default();
    if ![INJECT, ISTIO_INJECTION, ISTIO_REVISION].iter().any(|key| labels.contains_key(*key)) {
        labels.insert(ISTIO_REVISION.into(), values.revision.clone());
    }
    labels
}
