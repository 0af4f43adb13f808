//! Reads the services, the constraints and `singleActive` of an invalid FailoverPolicy, also from a text that is not YAML.
//!
//! What cannot be read selects more services and allows fewer clusters, never the other way round.

use isthmus_mesh::{
    failover_policy::{Constraints, FailoverPolicy, ServiceSelector, SingleActive, SwitchMode},
    name::ServiceName,
    selector::LabelSelector,
};

use super::{
    DEFAULT_NAMESPACE,
    invalid_policy::{block, field, texts, words_after},
    node::{Node, Value},
    source::Source,
    spelling::nearest,
    text::DocumentText,
};
use crate::resource::{Body, Metadata, Object};

const KIND: &str = "FailoverPolicy";
/// A larger block counts as unreadable, so that the policy fits into a statement.
const MAX_BLOCK_SIZE: usize = 32 << 10;
/// Stands for an `initialCluster` that cannot be read. No cluster opens then, unless one is active already.
const UNREADABLE_CLUSTER: &str = "an-unreadable-name";

/// Returns a valid policy that has only the promises. `None`: the object is no FailoverPolicy with promises, or has
/// no valid namespace.
pub(super) fn from_tree(line: u64, root: &Node<'_>) -> Option<Object> {
    nearest(field(root, "kind")?.text()?, [KIND])?;
    let of_spec = |name| field(root, "spec").and_then(|spec| field(spec, name)).or_else(|| field(root, name));
    let read_constraints = |node| constraints(node).unwrap_or_else(Constraints::unreadable);
    let constraints = of_spec("constraints").map(read_constraints).unwrap_or_default();
    let of_metadata = |name| field(field(root, "metadata").unwrap_or(root), name)?.text();
    let namespace = of_metadata("namespace").unwrap_or(DEFAULT_NAMESPACE);
    let is_valid =
        |name: &&str| name.len() <= 253 && name.split('.').all(|label| ServiceName::new(namespace, label).is_ok());
    let substitute = format!("unnamed-at-line-{line}");
    let name = of_metadata("name").filter(is_valid).unwrap_or(&substitute);
    if !is_valid(&name) {
        return None;
    }
    let services = of_spec("services").and_then(services).unwrap_or_default();
    let mut policy = FailoverPolicy { services, constraints, ..FailoverPolicy::default() };
    if !policy.validation_errors(namespace).is_empty() {
        policy.services = ServiceSelector::default();
    }
    // Without names, it would close every service of its namespace.
    if !policy.services.names.is_empty() {
        policy.single_active = of_spec("singleActive").and_then(|node| single_active(node, &policy.constraints));
    }
    if !policy.has_promises() {
        return None;
    }
    let metadata = Metadata { name: name.into(), namespace: namespace.into(), ..Metadata::default() };
    Some(Object {
        line,
        metadata,
        body: Body::FailoverPolicy(Box::new(policy)),
        source: Source { is_partial: true, ..Source::default() },
    })
}

/// Does the same for a document with a syntax error.
pub(super) fn from_text(DocumentText { line, text }: DocumentText<'_>) -> Option<Object> {
    let word = |key: &'static str| {
        let text = words_after(key, text).next()?.to_owned().into();
        Some(Node { key: key.into(), ..Node::new(line, Value::Scalar { text, is_quoted: true }) })
    };
    word("kind").filter(|kind| kind.text() == Some(KIND))?;
    // A block comes before the word of the same key, and so is found first.
    let mut fields: Vec<_> =
        ["metadata", "services", "constraints", "singleActive"].iter().filter_map(|key| block(key, text)).collect();
    fields.extend(["kind", "name", "namespace", "constraints", "singleActive"].into_iter().filter_map(word));
    from_tree(line, &Node::new(line, Value::Mapping(fields)))
}

fn constraints(node: &Node<'_>) -> Option<Constraints> {
    if node.text().is_some() || node.size() > MAX_BLOCK_SIZE {
        return None;
    }
    let mut read = Constraints::default();
    for child in node.children() {
        let is_never = nearest(&child.key, ["never", "regions"])? == "never";
        for word in words(child)? {
            if is_never { read.never.push(word.parse().ok()?) } else { read.regions.push(word) }
        }
    }
    Some(read)
}

fn single_active(node: &Node<'_>, constraints: &Constraints) -> Option<SingleActive> {
    // Templates leave the key without a value to turn the mode off.
    if matches!(node.value, Value::Null) {
        return None;
    }
    let text = |name| field(node, name).and_then(Node::text);
    let named = text("initialCluster").and_then(|name| name.parse().ok());
    let usable = named.filter(|cluster| !constraints.never.contains(cluster));
    let initial_cluster = usable.or_else(|| UNREADABLE_CLUSTER.parse().ok())?;
    let mode = if text("mode") == Some("FollowReadiness") { SwitchMode::FollowReadiness } else { SwitchMode::Manual };
    Some(SingleActive { initial_cluster, mode })
}

fn services(node: &Node<'_>) -> Option<ServiceSelector> {
    if node.size() > MAX_BLOCK_SIZE {
        return None;
    }
    let labels = field(node, "selector").and_then(|selector| field(selector, "matchLabels"));
    Some(ServiceSelector {
        names: words(field(node, "names").unwrap_or(node)).unwrap_or_default(),
        selector: labels.map(|labels| LabelSelector { match_labels: texts(labels), match_expressions: vec![] }),
        namespaces: field(node, "namespaces").and_then(words).unwrap_or_default(),
    })
}

/// Reads a list of words, or a single word in its place.
fn words(node: &Node<'_>) -> Option<Vec<String>> {
    match &node.value {
        Value::Scalar { text, .. } => Some(vec![text.to_string()]),
        Value::Mapping(_) => None,
        Value::List(_) | Value::Null => node.children().iter().map(|item| item.text().map(str::to_owned)).collect(),
    }
}
