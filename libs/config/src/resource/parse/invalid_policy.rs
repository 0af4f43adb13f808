//! Reads kind, name and selection of an invalid security policy, also from a text that is not YAML.
//!
//! What cannot be read of a selection is left out. That selects more workloads, never fewer.

use std::collections::BTreeMap;

use super::{
    node::{Node, Value},
    source::Source,
    spelling::nearest,
    text::DocumentText,
    yaml,
};
use crate::resource::{
    Body, Metadata, Object,
    istio::{
        policy_target::{Selection, TARGET_KINDS, TargetRef, WorkloadSelector, is_plain_label},
        security::{KINDS, SecuritySpec},
    },
};

/// Reads an object that has faults. `None`: it is no security policy.
pub(super) fn from_tree(line: u64, root: &Node<'_>, default_namespace: &str) -> Option<Object> {
    let kind = nearest(field(root, "kind")?.text()?, KINDS)?;
    Some(of_kind(kind, line, root, default_namespace))
}

fn of_kind(kind: &'static str, line: u64, root: &Node<'_>, default_namespace: &str) -> Object {
    let of_metadata = |name| field(field(root, "metadata")?, name);
    let text = |name| of_metadata(name).or_else(|| root.get(name))?.text().filter(|text| !text.is_empty());
    let metadata = Metadata {
        name: text("name").unwrap_or_default().into(),
        namespace: text("namespace").unwrap_or(default_namespace).trim().to_ascii_lowercase(),
        annotations: of_metadata("annotations").map(texts).unwrap_or_default(),
        ..Metadata::default()
    };
    let selection = selection(field(root, "spec").unwrap_or(root));
    let body = Body::Security(SecuritySpec::Invalid(kind, selection.into()));
    Object { line, metadata, body, source: Source::default() }
}

/// Reads a document with a syntax error: the blocks that are YAML by themselves, and otherwise single words.
/// `None`: it has none of these kinds.
pub(super) fn from_text(
    DocumentText { line, text }: DocumentText<'_>,
    kinds: &[&'static str],
    default_namespace: &str,
) -> Option<Object> {
    let scalar = |key: &'static str, text: &str| Node {
        key: key.into(),
        ..Node::new(line, Value::Scalar { text: text.to_owned().into(), is_quoted: true })
    };
    let kind_line = text.lines().find(|line| line.starts_with("kind"));
    let kind = words_after("kind", kind_line.unwrap_or(text)).find_map(|word| nearest(word, kinds.iter().copied()))?;
    let mut fields = vec![];
    fields.extend(["name", "namespace"].iter().filter_map(|key| Some(scalar(key, words_after(key, text).next()?))));
    let blocks = ["metadata", "selector", "workloadSelector", "targetRef", "targetRefs"];
    fields.extend(blocks.iter().filter_map(|key| block(key, text)));
    Some(of_kind(kind, line, &Node::new(line, Value::Mapping(fields)), default_namespace))
}

/// Returns the field with this name, also if it is misspelt.
pub(super) fn field<'a>(mapping: &'a Node<'a>, name: &str) -> Option<&'a Node<'a>> {
    mapping.get(name).or_else(|| mapping.children().iter().find(|field| nearest(&field.key, [name]).is_some()))
}

pub(super) fn texts(mapping: &Node<'_>) -> BTreeMap<String, String> {
    mapping.children().iter().filter_map(|field| Some((field.key.to_string(), field.text()?.to_owned()))).collect()
}

fn selection(spec: &Node<'_>) -> Selection {
    let selector = field(spec, "selector").or_else(|| spec.get("workloadSelector"));
    let labels = selector.map(|node| field(node, "matchLabels").or_else(|| node.get("labels")).unwrap_or(node));
    let mut match_labels = labels.map(texts).unwrap_or_default();
    match_labels.retain(|name, value| is_plain_label(name, value));
    let written = ["targetRef", "targetRefs"].into_iter().filter_map(|name| spec.get(name));
    let targets = written.flat_map(|node| match &node.value {
        Value::List(items) => items.as_slice(),
        _ => std::slice::from_ref(node),
    });
    let Some(target_refs) = targets.map(target).collect() else { return Selection::default() };
    Selection { selector: WorkloadSelector { match_labels }, target_ref: None, target_refs }
}

fn target(node: &Node<'_>) -> Option<TargetRef> {
    let (group, kind, _) = TARGET_KINDS.into_iter().find(|(_, kind, _)| node.text_at(&["kind"]) == Some(kind))?;
    let name = node.text_at(&["name"]).filter(|name| !name.is_empty())?;
    Some(TargetRef { group: group.into(), kind: kind.into(), name: name.into(), namespace: String::new() })
}

/// Returns each word that follows the word `key`, outside of comments.
pub(super) fn words_after<'a>(key: &'a str, text: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let words = lines.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && !"-./".contains(c)));
    let words = words.filter(|word| !word.is_empty());
    words.clone().zip(words.skip(1)).filter(move |(word, _)| *word == key).map(|(_, next)| next)
}

/// Parses the first line that begins with `key`, together with the lines that are indented below it.
pub(super) fn block<'a>(key: &str, text: &'a str) -> Option<Node<'a>> {
    let begins = |line: &str| line.trim_start().strip_prefix(key).is_some_and(|rest| rest.starts_with(':'));
    let start: usize = text.split_inclusive('\n').take_while(|line| !begins(line)).map(str::len).sum();
    let mut lines = text.get(start..)?.split_inclusive('\n');
    let indentation = |line: &str| line.find(|c| c != ' ' && c != '-');
    let first = lines.next()?;
    let is_inside = |line: &&str| {
        indentation(line) > indentation(first) || line.trim_start().chars().next().is_none_or(|first| first == '#')
    };
    let end = start + first.len() + lines.take_while(is_inside).map(str::len).sum::<usize>();
    yaml::parse(DocumentText { line: 1, text: text.get(start..end)? }).ok()?.get(key).cloned()
}
