//! Reads the name and the selection of an invalid guard, also from a text that is not YAML.
//!
//! What cannot be read of a selection is left out. That selects more workloads, never fewer.

use std::collections::BTreeMap;

use super::{
    node::{Node, Value},
    spelling::nearest,
    text::DocumentText,
    yaml,
};
use crate::resource::{
    Metadata,
    istio::policy_target::{Selection, TARGET_KINDS, TargetRef, WorkloadSelector, is_plain_label},
};

pub(super) fn metadata(root: &Node<'_>, default_namespace: &str) -> Metadata {
    let of_metadata = |name| field(field(root, "metadata")?, name);
    let text = |name| first_text(of_metadata(name).or_else(|| root.get(name))?).filter(|text| !text.is_empty());
    Metadata {
        name: text("name").unwrap_or_default().into(),
        namespace: text("namespace").unwrap_or(default_namespace).trim().to_ascii_lowercase(),
        labels: of_metadata("labels").map(texts).unwrap_or_default(),
        annotations: of_metadata("annotations").map(texts).unwrap_or_default(),
        created_ms: None,
    }
}

/// Returns a value, also if it was written as a list.
pub(super) fn first_text<'a>(node: &'a Node<'a>) -> Option<&'a str> {
    node.text().or_else(|| first_text(node.children().first()?))
}

/// Returns the fields that say what a document with a syntax error is and selects: the blocks that are YAML by
/// themselves, and otherwise single words.
pub(super) fn head_of_text(DocumentText { line, text }: DocumentText<'_>) -> Node<'_> {
    let word = |key: &'static str| {
        // A document may embed others, and its own fields are not indented.
        let own_line = text.lines().find(|line| line.starts_with(key) && words_after(key, line).next().is_some());
        // On a single line, the kind of a list or of a target may come before that of the object.
        let mut words = words_after(key, own_line.unwrap_or(text));
        let text =
            words.find(|word| key != "kind" || own_line.is_some() || !["List", "Service"].contains(word))?.into();
        Some(Node { key: key.into(), ..Node::new(line, Value::Scalar { text, is_quoted: true }) })
    };
    // A block comes before the word of the same key, and so is found first.
    let blocks = ["metadata", "selector", "workloadSelector", "targetRef", "targetRefs"];
    let mut fields: Vec<_> = blocks.iter().filter_map(|key| block(key, text)).collect();
    fields.extend(["apiVersion", "kind", "name", "namespace", "targetRef", "targetRefs"].into_iter().filter_map(word));
    Node::new(line, Value::Mapping(fields))
}

/// Returns the field with this name, also if it is misspelt.
pub(super) fn field<'a>(mapping: &'a Node<'a>, name: &str) -> Option<&'a Node<'a>> {
    mapping.get(name).or_else(|| mapping.children().iter().find(|field| nearest(&field.key, [name]).is_some()))
}

pub(super) fn texts(mapping: &Node<'_>) -> BTreeMap<String, String> {
    mapping.children().iter().filter_map(|field| Some((field.key.to_string(), field.text()?.to_owned()))).collect()
}

pub(super) fn selection(spec: &Node<'_>) -> Selection {
    let selector = field(spec, "selector").or_else(|| field(spec, "workloadSelector"));
    let labels = selector.map(|node| field(node, "matchLabels").or_else(|| field(node, "labels")).unwrap_or(node));
    let mut match_labels = labels.map(texts).unwrap_or_default();
    match_labels.retain(|name, value| is_plain_label(name, value));
    let plural = field(spec, "targetRefs").filter(|found| found.key != "targetRef");
    let written = spec.get("targetRef").into_iter().chain(plural);
    let targets = written.flat_map(|node| match &node.value {
        Value::List(items) => items.as_slice(),
        _ => std::slice::from_ref(node),
    });
    let Some(target_refs) = targets.map(target).collect() else {
        return Selection { target_refs: vec![TargetRef::unreadable()], ..Selection::default() };
    };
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
