//! Parses a file of YAML or JSON documents. Each error has the file, line, field and reason.
//!
//! ```text
//! bytes ─► text: documents ─► yaml: a tree of nodes ─► document ─┬► kinds ─► reader, deserialize: the object
//!                                                                └► other_kinds: passed over, or refused
//! ```

mod deserialize;
mod document;
mod fault;
mod field_lines;
mod ignored;
mod invalid_policy;
mod kinds;
mod node;
mod other_kinds;
mod pods;
mod reader;
mod source;
mod spelling;
#[cfg(test)]
mod tests;
mod text;
mod yaml;

use std::{collections::HashMap, ops::Range, sync::Arc};

pub use self::{
    document::{Document, ObjectError},
    pods::PodTemplate,
    source::{IgnoredField, Source},
    text::{Undecodable, decode},
};
use self::{
    node::{Node, Value},
    text::DocumentText,
    yaml::SyntaxError,
};
use super::{Body, Object, ParsedFile};

/// The most faults of one sort that are reported for a document.
const MAX_FAULTS: usize = 50;
const DEFAULT_NAMESPACE: &str = "default";

/// Reads all documents of a file, also those that the mesh passes over. Objects without a namespace get `namespace`.
pub fn read_documents(file: &str, text: &str, namespace: &str) -> impl Iterator<Item = Document> {
    text::split(text).into_iter().flat_map(|text| read(file, text, namespace)).map(|document| document.validated(file))
}

/// Parses the objects of a file, each with its own result. The caller rejects the whole file if any of them fails.
/// Kinds that do not concern a mesh are left out.
#[must_use]
pub fn parse_documents(file: &str, text: &str) -> Vec<Result<Object, Vec<ObjectError>>> {
    read_documents(file, text, DEFAULT_NAMESPACE).filter_map(Document::into_result).collect()
}

/// Parses a new version of a file. `previous` is an earlier version without errors, with its objects: documents that it
/// has too are not parsed again, and their objects stay the same allocation.
///
/// # Errors
/// Returns the errors of all documents.
pub fn parse_changed_documents(
    file: &str,
    text: &str,
    (old_text, previous): (&str, &ParsedFile),
) -> Result<ParsedFile, Vec<ObjectError>> {
    let (first, [old, new]) = text::changed_part(old_text, text);
    let [old_end, new_end] = [old, new].map(|part| first + text::count_lines(part));
    let count_before = |line| previous.lines().partition_point(|other| *other < line);
    // What follows the part begins with a line `---`. Without that, an object may begin in the part's last line.
    let after = count_before(old_end + 1);
    let (mut known, mut end) = (HashMap::new(), after);
    for document in text::split_from(first, old).into_iter().rev() {
        let start = count_before(document.line);
        known.insert(document.text, (start..end, document.line));
        end = start;
    }
    let (mut result, mut errors) = (ParsedFile::default(), vec![]);
    // Takes over objects after the line `from` before them has become the line `to`.
    let keep = |result: &mut ParsedFile, positions: Range<usize>, from: u64, to: u64| {
        for (object, line) in previous.iter().zip(previous.lines()).take(positions.end).skip(positions.start) {
            result.push(to + line.saturating_sub(from), Arc::clone(object));
        }
    };
    keep(&mut result, 0..count_before(first), 0, 0);
    for document in text::split_from(first, new) {
        if let Some((positions, line)) = known.get(document.text) {
            keep(&mut result, positions.clone(), *line, document.line);
            continue;
        }
        let documents = read(file, document, DEFAULT_NAMESPACE).into_iter();
        for parsed in documents.filter_map(|one| one.validated(file).into_result()) {
            match parsed {
                Ok(object) => result.push(object.line, Arc::new(object)),
                Err(more) => errors.extend(more),
            }
        }
    }
    keep(&mut result, after..previous.len(), old_end, new_end);
    if errors.is_empty() { Ok(result) } else { Err(errors) }
}

/// Parses all documents of a file and checks each field by itself, as a JSON schema can, but not combinations of
/// fields.
///
/// # Errors
/// For each invalid document, its first error.
pub fn parse_documents_unvalidated(file: &str, text: &str) -> Vec<Result<Object, ObjectError>> {
    let documents = text::split(text).into_iter().flat_map(|text| read(file, text, DEFAULT_NAMESPACE));
    documents.filter_map(|document| document.errors.into_iter().next().map(Err).or(document.object.map(Ok))).collect()
}

/// Returns the security policies of a file that is refused: the valid ones as they are written, and each other one as
/// [`Invalid`](super::istio::security::SecuritySpec::Invalid). `text` may be that of an [`Undecodable`] file.
#[must_use]
pub fn recover_policies(text: &str) -> Vec<Object> {
    let recover = |(line, item): (u64, &Node<'_>)| {
        let invalid = invalid_policy::from_tree(line, item, DEFAULT_NAMESPACE)?;
        if item.has_replaced_character() {
            return Some(invalid);
        }
        let object = Document::read("", line, item, DEFAULT_NAMESPACE).validated("").into_result()?.unwrap_or(invalid);
        matches!(object.body, Body::Security(_)).then_some(object)
    };
    let mut policies = vec![];
    for document in text::split(text).into_iter().flat_map(text::split_unmarked) {
        match yaml::parse(document) {
            Ok(root) => policies.extend(items(document.line, &root).into_iter().filter_map(recover)),
            Err(_) => {
                let items = text::split_items(document).into_iter();
                policies.extend(items.filter_map(|item| invalid_policy::from_text(item, DEFAULT_NAMESPACE)));
            }
        }
    }
    policies
}

fn read(file: &str, text: DocumentText<'_>, namespace: &str) -> Vec<Document> {
    match yaml::parse(text) {
        Ok(root) => items(text.line, &root)
            .into_iter()
            .map(|(line, item)| Document::read(file, line, item, namespace))
            .collect(),
        Err(SyntaxError { line, reason }) => {
            vec![Document::unreadable(ObjectError { file: file.into(), line, field: String::new(), reason })]
        }
    }
}

/// Returns an object, or the items of a `List` or of a list without a head, each with its line.
fn items<'a>(line: u64, root: &'a Node<'a>) -> Vec<(u64, &'a Node<'a>)> {
    let is_list = root.text_at(&["kind"]).is_some_and(|kind| kind.ends_with("List"))
        && root.children().iter().all(|field| field.repeats.is_none());
    let content = root.get("items").filter(|_| is_list).unwrap_or(root);
    match &content.value {
        Value::Null => vec![],
        Value::List(all) => all.iter().flat_map(|item| items(item.line, item)).collect(),
        _ => vec![(line, content)],
    }
}
