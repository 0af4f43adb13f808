//! Translates where a patch inserts an HTTP filter.

use isthmus_mesh::model::filter::Placement;

use super::node::{Node, Translated};

pub(super) fn of(patch: &Node<'_>) -> Translated<Placement> {
    let anchor = patch.at("match.listener.filter_chain.filter.sub_filter.name").text_or("")?;
    Ok(match (patch.at("patch.operation").text()?.as_str(), anchor.as_str()) {
        // Without an anchor, these two operations insert at the front and at the end.
        ("INSERT_FIRST", _) | ("INSERT_BEFORE", "") => Placement::First,
        ("INSERT_AFTER", "") => Placement::Last,
        ("INSERT_BEFORE", _) => Placement::Before(anchor),
        ("INSERT_AFTER", _) => Placement::After(anchor),
        _ if patch.at("patch.filter_class").is("AUTHN") => Placement::After("istio_authn".into()),
        _ => Placement::Last,
    })
}
