//! Translates Envoy's conditions on dynamic metadata.

use isthmus_mesh::model::filter::{MetadataMatch, ValueMatch};
use serde_json::{Number, Value};

use super::{
    matching,
    node::{Node, Translated},
};

/// Levels of a `ValueMatcher`. Proxies refuse JSON that is nested very deeply.
const MAX_DEPTH: usize = 8;

/// Translates a `MetadataMatcher`.
pub(super) fn translate(written: &Node<'_>) -> Translated<MetadataMatch> {
    let path = written.get("path").each(|segment| segment.get("key").text())?;
    if path.is_empty() {
        return written.get("path").refuse("write at least one key");
    }
    Ok(MetadataMatch {
        namespace: written.get("filter").text()?,
        path,
        value: value(&written.get("value"), 1)?,
        is_negated: written.get("invert").flag_or(false)?,
    })
}

fn value(written: &Node<'_>, depth: usize) -> Translated<ValueMatch> {
    if depth > MAX_DEPTH {
        return written.refuse(format!("a matcher may have {MAX_DEPTH} levels; simplify it"));
    }
    let field = |name: &str| Some(written.at(name)).filter(|field| !field.is_absent());
    Ok(if let Some(flag) = field("bool_match") {
        ValueMatch::Equal(flag.flag_or(false)?.into())
    } else if let Some(text) = field("string_match") {
        ValueMatch::Text(matching::string(&text)?)
    } else if let Some(flag) = field("present_match") {
        if !flag.flag_or(true)? {
            return flag.refuse("false matches no request in Envoy; write true, and invert: true beside value");
        }
        ValueMatch::Present
    } else if let Some(exact) = field("double_match.exact") {
        ValueMatch::Equal(Value::Number(number(&exact)?))
    } else if let Some(range) = field("double_match.range") {
        ValueMatch::Range(number(&range.get("start"))?, number(&range.get("end"))?)
    } else if let Some(item) = field("list_match.one_of") {
        ValueMatch::Item(Box::new(value(&item, depth + 1)?))
    } else if let Some(list) = field("or_match.value_matchers") {
        let alternatives = list.each(|one| value(one, depth + 1))?;
        if alternatives.is_empty() {
            return list.refuse("it is empty; list the matchers");
        }
        ValueMatch::Any(alternatives)
    } else if field("null_match").is_some() {
        ValueMatch::Equal(Value::Null)
    } else {
        return written.refuse("write a matcher such as bool_match, string_match or present_match");
    })
}

fn number(written: &Node<'_>) -> Translated<Number> {
    written.text_or("0")?.parse().or_else(|_| written.refuse("write a number"))
}
