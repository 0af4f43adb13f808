//! Finds the security policies, guarding filters and failover constraints of a file that is refused, so that a fault or a
//! limit never opens what they protect.

use std::collections::HashSet;

use super::{
    DEFAULT_NAMESPACE, Document, invalid_policy, invalid_promises, items,
    measure::{self, FileBudget},
    node::Node,
    spelling::shorten,
    text, yaml,
};
use crate::resource::{
    Body, Metadata, Object,
    cost::{Cost, MAX_FILE_BYTES},
    duplicates::identity,
    istio::{
        envoy_filter::{EnvoyFilterSpec, Selector, is_authorizer},
        script,
        security::{KINDS, SecuritySpec},
        traffic_extension::TrafficExtensionSpec,
    },
};

/// A longer document is only searched for the names of policies. Its tree could take forty times its length.
const MAX_PARSED_BYTES: usize = 2 * MAX_FILE_BYTES;
/// The most bytes of the name of a policy beyond the limit of its file, and of its selection.
const MAX_KEPT_BYTES: usize = 512;

/// Returns the security policies of a file that is refused: the valid ones as they are written, and each other one as
/// [`SecuritySpec::Invalid`]. Policies beyond the limit of a file count as invalid. `text` may be that of an
/// [`Undecodable`](super::Undecodable) file. FailoverPolicies with promises are returned too, the invalid ones with
/// nothing but these. So are the objects with an authorizer or a script that may be a guard, of which the invalid ones
/// are marked as partial.
#[must_use]
pub fn recover_policies(text: &str) -> Vec<Object> {
    // A file that is too large gets no more than the largest valid one.
    let budget = FileBudget::for_length(text.len().min(MAX_FILE_BYTES));
    let mut recovery = Recovery { budget, reduced: HashSet::new(), policies: vec![] };
    for document in text::split(text).into_iter().flat_map(text::split_unmarked) {
        match (document.text.len() <= MAX_PARSED_BYTES).then(|| yaml::parse(document)) {
            Some(Ok(root)) => items(document.line, &root).into_iter().for_each(|(line, item)| recovery.add(line, item)),
            Some(Err(_)) | None => {
                for item in text::split_items(document) {
                    let invalid =
                        invalid_policy::from_text(item, &KINDS, DEFAULT_NAMESPACE).or_else(|| guard_from_text(item));
                    let Some(invalid) = invalid.or_else(|| invalid_promises::from_text(item)) else { continue };
                    recovery.add_reduced(invalid);
                }
            }
        }
    }
    recovery.policies
}

/// Returns the documents of a text that may be such policies, at their lines. Only they matter of a file that is too
/// large.
#[must_use]
pub fn policy_documents(text: &str) -> String {
    let mut kept = String::new();
    let mut lines = 0;
    for document in text::split(text) {
        if ["security.istio.io", "Authoriz", "Authentic", "FailoverPolicy", "envoy_on_request", ".Lua", "inlineCode"]
            .iter()
            .any(|word| document.text.contains(word))
            || mentions_authorizer(document.text)
        {
            let start = kept.len();
            let skipped = document.line.saturating_sub(lines + 2);
            kept.extend((0..skipped).map(|_| '\n'));
            kept.extend([if document.line > 1 { "---\n" } else { "" }, document.text]);
            lines += text::count_lines(kept.get(start..).unwrap_or_default());
        }
    }
    kept
}

struct Recovery {
    budget: FileBudget,
    /// The identities of the reduced policies. Aliases can repeat one policy a million times.
    reduced: HashSet<String>,
    policies: Vec<Object>,
}

impl Recovery {
    fn add(&mut self, line: u64, item: &Node<'_>) {
        if matches!(item.text_at(&["kind"]), Some("EnvoyFilter" | "TrafficExtension")) {
            return self.add_guard(line, item);
        }
        let invalid = invalid_policy::from_tree(line, item, DEFAULT_NAMESPACE);
        let Some(invalid) = invalid.or_else(|| invalid_promises::from_tree(line, item)) else { return };
        let size = measure::size(item);
        if self.budget.charge(Cost { bytes: size, pattern_bytes: 0 }, size).is_some() {
            return self.add_reduced(invalid);
        }
        if item.has_replaced_character() {
            return self.policies.push(invalid);
        }
        let Some(read) = Document::read("", line, item, DEFAULT_NAMESPACE).validated("").into_result() else { return };
        let object = read.unwrap_or(invalid);
        self.policies.extend(matches!(object.body, Body::Security(_) | Body::FailoverPolicy(_)).then_some(object));
    }

    fn add_guard(&mut self, line: u64, item: &Node<'_>) {
        let size = measure::size(item);
        let is_envoy_filter = item.text_at(&["kind"]) == Some("EnvoyFilter");
        if !item.get("spec").is_some_and(|spec| has_guard(spec) || (is_envoy_filter && has_authorizer(spec)))
            || self.budget.charge(Cost { bytes: size, pattern_bytes: 0 }, size).is_some()
        {
            return;
        }
        let document = Document::read("", line, item, DEFAULT_NAMESPACE).validated("");
        let Some(mut object) = document.object else { return };
        object.source.is_partial = !document.errors.is_empty() || item.has_replaced_character();
        self.policies.push(object);
    }

    /// Adds an invalid policy whose size is not counted, with as little of its text as a denial needs.
    fn add_reduced(&mut self, mut policy: Object) {
        let Metadata { name, namespace, annotations, .. } = &mut policy.metadata;
        for text in [name, namespace].into_iter().filter(|text| text.len() > MAX_KEPT_BYTES) {
            *text = shorten(text).to_owned();
        }
        annotations.retain(|name, value| name.ends_with("/dry-run") && name.len() + value.len() < MAX_KEPT_BYTES);
        if let Body::Security(SecuritySpec::Invalid(_, selection)) = &mut policy.body {
            let labels = selection.selector.match_labels.iter().map(|(name, value)| name.len() + value.len());
            let targets = selection.target_refs.iter().map(|target| target.kind.len() + target.name.len());
            // Without its selection, the policy is for its whole namespace.
            if labels.chain(targets).sum::<usize>() > MAX_KEPT_BYTES {
                **selection = Default::default();
            }
        }
        // Policies whose names cannot be read are different policies all the same.
        let is_nameless = policy.metadata.name.is_empty() && !self.budget.is_exceeded();
        if is_nameless || self.reduced.insert(identity(&policy)) {
            self.policies.push(with_body_of_guard(policy));
        }
    }
}

/// Reads a document with a syntax error like a security policy, if it may have a guard.
fn guard_from_text(document: text::DocumentText<'_>) -> Option<Object> {
    let object = invalid_policy::from_text(document, &["EnvoyFilter", "TrafficExtension"], DEFAULT_NAMESPACE)?;
    let content: String =
        document.text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with('#')).collect();
    let words = content.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let has_unread_source = words.skip_while(|word| !script::holds_sources(word)).any(script::is_unread_source);
    (has_unread_source || script::is_guard(&content) || mentions_authorizer(&content)).then_some(object)
}

/// Returns true if a text may be an EnvoyFilter with an authorizer.
fn mentions_authorizer(text: &str) -> bool {
    let mut names = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '_' | '.'));
    text.contains("EnvoyFilter") && names.any(is_authorizer)
}

/// Turns a result of [`guard_from_text`] into a partial object of its kind. Other objects stay as they are.
fn with_body_of_guard(mut object: Object) -> Object {
    object.body = match &object.body {
        Body::Security(SecuritySpec::Invalid("EnvoyFilter", selection)) => {
            let workload_selector = Selector { labels: selection.selector.match_labels.clone() };
            Body::EnvoyFilter(EnvoyFilterSpec { workload_selector, ..EnvoyFilterSpec::default() }.into())
        }
        Body::Security(SecuritySpec::Invalid("TrafficExtension", selection)) => {
            Body::TrafficExtension(Box::new(TrafficExtensionSpec {
                selector: selection.selector.clone(),
                target_refs: selection.target_refs.clone(),
                ..TrafficExtensionSpec::default()
            }))
        }
        _ => return object,
    };
    object.source.is_partial = true;
    object
}

fn has_guard(node: &Node<'_>) -> bool {
    node.text().is_some_and(script::is_guard)
        || (script::holds_sources(&node.key) && has_unread_source(node))
        || node.children().iter().any(has_guard)
}

fn has_authorizer(node: &Node<'_>) -> bool {
    // A `match` only says beside which filter another one goes, and a text with spaces is a script.
    if matches!(&*node.key, "match" | "workloadSelector") {
        return false;
    }
    is_authorizer(&node.key)
        || node.text().is_some_and(|text| !text.contains(' ') && is_authorizer(text))
        || node.children().iter().any(has_authorizer)
}

fn has_unread_source(node: &Node<'_>) -> bool {
    script::is_unread_source(&node.key) || node.children().iter().any(has_unread_source)
}
