//! Builds the tree of a document from the events of the YAML parser. Resolves aliases and merge keys (`<<`).

use std::collections::{BTreeMap, BTreeSet};

use serde_saphyr::granit_parser::{self, ErrorKind, Event, Marker, Parser, ScalarStyle, StrInput};

use super::{
    node::{Node, Value},
    text::DocumentText,
};

/// The most levels of a document. The schemas in CRDs reach about 40.
const MAX_DEPTH: usize = 96;
/// The most bytes that anchors and aliases may copy, for each byte of the document.
const MAX_EXPANSION: usize = 256;
/// The same for a whole document.
const MAX_COPIED_BYTES: usize = 64 << 20;
/// Texts that are the likely cause of a syntax error in their line or after it.
const CAUSES: [(&str, &str); 3] = [
    ("{{", "this is a template, not YAML; render it first, such as with `helm template`"),
    ("```", "this is the fence of a Markdown code block; delete the line"),
    ("\u{a0}", "this line has a no-break space, as text from web pages does; replace it with a space"),
];

/// Why a text is not YAML.
pub(super) struct SyntaxError {
    pub(super) line: u64,
    pub(super) reason: String,
}

/// Parses one document.
pub(super) fn parse(document: DocumentText<'_>) -> Result<Node<'_>, SyntaxError> {
    let mut builder = Builder {
        parser: Parser::new_from_str_with_options(document.text, granit_parser::options! { emit_comments: false }),
        document,
        has_lone_returns: document.text.split('\r').skip(1).any(|rest| !rest.starts_with('\n')),
        counted: (0, 0),
        anchors: BTreeMap::new(),
        copy_budget: document.text.len().saturating_mul(MAX_EXPANSION).min(MAX_COPIED_BYTES),
    };
    builder.root().map_err(|error| {
        let so_far = document.text.lines().zip(document.line..=error.line);
        let cause = so_far.filter(|(text, _)| !text.trim_start().starts_with('#')).find_map(|(text, line)| {
            let (_, reason) = CAUSES.into_iter().find(|(cause, _)| text.contains(cause))?;
            Some(SyntaxError { line, reason: reason.into() })
        });
        cause.unwrap_or(error)
    })
}

struct Builder<'a> {
    parser: Parser<'a, StrInput<'a>>,
    document: DocumentText<'a>,
    has_lone_returns: bool,
    /// An offset in the text, and the line feeds before it.
    counted: (usize, u64),
    anchors: BTreeMap<usize, Node<'a>>,
    copy_budget: usize,
}

impl<'a> Builder<'a> {
    fn root(&mut self) -> Result<Node<'a>, SyntaxError> {
        let root = self.node(0)?.unwrap_or_else(|| Node::new(self.document.line, Value::Null));
        match self.node(0)? {
            Some(next) => Err(SyntaxError { line: next.line, reason: explain(&ErrorKind::ExpectedDocumentStart) }),
            None => Ok(root),
        }
    }

    /// Returns the next value, or `None` at the end of its list, mapping or text.
    fn node(&mut self, depth: usize) -> Result<Option<Node<'a>>, SyntaxError> {
        while let Some(event) = self.parser.next_event() {
            let (event, span) = event
                .map_err(|error| SyntaxError { line: self.line(error.marker()), reason: explain(error.kind()) })?;
            let (line, anchor) = (self.line(&span.start), event.anchor_id());
            check_depth(depth, line)?;
            let value = match event {
                Event::Scalar { value: text, style, tag, .. } => {
                    let is_quoted = !matches!(style, ScalarStyle::Plain { .. });
                    if !is_quoted && tag.is_none() && is_null(&text, span.is_empty()) {
                        Value::Null
                    } else {
                        Value::Scalar { text, is_quoted }
                    }
                }
                Event::SequenceStart { .. } => self.list(depth + 1)?,
                Event::MappingStart { .. } => self.mapping(depth + 1)?,
                Event::Alias { anchor_id, .. } => self.alias(anchor_id, depth, line)?,
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                _ => continue,
            };
            let node = Node::new(line, value);
            if let Some(id) = anchor {
                self.anchors.insert(id, copy(&node, &mut self.copy_budget)?);
            }
            return Ok(Some(node));
        }
        Ok(None)
    }

    fn list(&mut self, depth: usize) -> Result<Value<'a>, SyntaxError> {
        let mut items = vec![];
        while let Some(item) = self.node(depth)? {
            if !matches!(item.value, Value::Null) {
                items.push(item);
            }
        }
        Ok(Value::List(items))
    }

    fn mapping(&mut self, depth: usize) -> Result<Value<'a>, SyntaxError> {
        let (mut entries, mut merged, mut lines) = (vec![], vec![], BTreeMap::new());
        while let Some(Node { line, value: key, .. }) = self.node(depth)? {
            let Value::Scalar { text: key, .. } = key else {
                return Err(SyntaxError { line, reason: "the name of a field is missing, or is not text".into() });
            };
            match self.node(depth)?.map_or(Value::Null, |node| node.value) {
                Value::Mapping(fields) if key == "<<" => merged.extend(fields),
                Value::List(all) if key == "<<" => merged.extend(all.iter().flat_map(Node::children).cloned()),
                value => entries.push(Node { repeats: lines.insert(key.clone(), line), key, ..Node::new(line, value) }),
            }
        }
        let mut taken = BTreeSet::new();
        entries.extend(merged.into_iter().filter(|one| !lines.contains_key(&one.key) && taken.insert(one.key.clone())));
        entries.retain(|entry| entry.repeats.is_some() || !is_absent(&entry.value));
        Ok(Value::Mapping(entries))
    }

    fn alias(&mut self, id: usize, depth: usize, line: u64) -> Result<Value<'a>, SyntaxError> {
        let unknown = || SyntaxError { line, reason: explain(&ErrorKind::UnknownAnchor) };
        let node = self.anchors.get(&id).ok_or_else(unknown)?;
        check_depth(depth + node.depth(), line)?;
        Ok(copy(node, &mut self.copy_budget)?.value)
    }

    /// Counts lines like editors and `grep -n`. For YAML, a lone carriage return ends a line too (YAML 1.2, 5.4).
    fn line(&mut self, marker: &Marker) -> u64 {
        if !self.has_lone_returns {
            return self.document.line + marker.line().saturating_sub(1) as u64;
        }
        let (from, before) = self.counted;
        if let Some(passed) = marker.byte_offset().and_then(|to| self.document.text.get(from..to)) {
            self.counted = (from + passed.len(), before + passed.matches('\n').count() as u64);
        }
        self.document.line + self.counted.1
    }
}

fn is_null(text: &str, is_implied: bool) -> bool {
    matches!(text, "" | "null" | "Null" | "NULL") || is_implied
}

/// `~` is null only as the value of a field. In a list it is Istio's word for no namespace.
fn is_absent(value: &Value<'_>) -> bool {
    matches!(value, Value::Null) || matches!(value, Value::Scalar { text, is_quoted: false } if text == "~")
}

fn check_depth(depth: usize, line: u64) -> Result<(), SyntaxError> {
    if depth > MAX_DEPTH {
        return Err(SyntaxError { line, reason: explain(&ErrorKind::RecursionLimitExceeded) });
    }
    Ok(())
}

fn copy<'a>(node: &Node<'a>, budget: &mut usize) -> Result<Node<'a>, SyntaxError> {
    let reason = "aliases make the document too large; write their values out";
    *budget = budget.checked_sub(node.size()).ok_or_else(|| SyntaxError { line: node.line, reason: reason.into() })?;
    Ok(node.clone())
}

fn explain(error: &ErrorKind) -> String {
    use ErrorKind as E;
    let reason = match error {
        E::RecursionLimitExceeded => return format!("the document is nested more than {MAX_DEPTH} levels deep"),
        E::UnclosedFlowCollection { open } | E::MismatchedFlowCollectionEnd { open, .. } => {
            return format!("a `{open}` is not closed");
        }
        E::UnexpectedCharacter { character } => {
            return format!("YAML does not allow {character:?} here; put the value in quotes");
        }
        E::TabNotAllowed | E::TabInBlockIndentation | E::TabInIndentation | E::TabInPlainScalar => {
            "YAML does not allow a tab here; indent with spaces"
        }
        E::UnknownAnchor | E::MissingAnchorOrAliasName => {
            "a value that begins with `*` refers to an anchor, and there is none; put a wildcard in quotes"
        }
        E::UnclosedQuotedScalar | E::InvalidQuotedScalarIndent => "a quote is not closed",
        E::InvalidTrailingSingleQuotedScalar | E::InvalidTrailingDoubleQuotedScalar => {
            "there is text after a closing quote; check the quotes here and above"
        }
        E::UnknownQuotedScalarEscape => "a backslash in double quotes begins an escape; use single quotes",
        E::ExpectedFlowMappingSeparator | E::ExpectedFlowSequenceSeparator => "a comma or a closing bracket is missing",
        E::SimpleKeyExpected => "a colon and a space are missing after the name of a field",
        E::ExpectedDocumentStart => {
            "a second document begins here; put a line `---` before it, or check the indentation"
        }
        _ => "this is not valid YAML; check the indentation here and above, and put values with `: ` in quotes",
    };
    reason.into()
}
