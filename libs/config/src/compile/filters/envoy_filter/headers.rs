//! Translates Envoy's changes of headers. Each becomes an action of its own, so their order stays.

use isthmus_mesh::{
    model::{
        HeaderOperations,
        filter::{Action, HeaderChange},
    },
    request::headers::check,
};

use super::node::{Node, Translated};

/// Makes the action for a request or for a response.
pub(super) type Side = fn(HeaderChange) -> Action;

const SIDES: [(&str, Side); 2] = [("request", Action::RequestHeaders), ("response", Action::ResponseHeaders)];
/// Envoy's `HeaderAppendAction`, each with whether the header must exist.
const APPEND_ACTIONS: [(&str, (Operation, Option<bool>)); 4] = [
    ("APPEND_IF_EXISTS_OR_ADD", (Operation::Add, None)),
    ("ADD_IF_ABSENT", (Operation::Add, Some(false))),
    ("OVERWRITE_IF_EXISTS_OR_ADD", (Operation::Set, None)),
    ("OVERWRITE_IF_EXISTS", (Operation::Set, Some(true))),
];

#[derive(Clone, Copy)]
pub(super) enum Operation {
    Add,
    Set,
    Remove,
}

/// Returns one change, or why it is impossible.
pub(super) fn change(operation: Operation, name: &str, value: String) -> Result<HeaderChange, String> {
    let name = if name == ":authority" { "host".into() } else { name.to_ascii_lowercase() };
    check(&name, &value)?;
    let mut operations = HeaderOperations::default();
    match operation {
        Operation::Add => operations.add.extend([(name, value)]),
        Operation::Set => operations.set.extend([(name, value)]),
        Operation::Remove => operations.remove.push(name),
    }
    Ok(HeaderChange { operations, only_if: None })
}

/// Translates `request_headers_to_add` and its three relatives.
pub(super) fn of_route(route: &Node<'_>) -> Translated<Vec<Action>> {
    let mut actions = vec![];
    for (side, action) in SIDES {
        actions.extend(route.get(&format!("{side}_headers_to_remove")).each(removal)?.into_iter().map(action));
        actions.extend(route.get(&format!("{side}_headers_to_add")).each(addition)?.into_iter().map(action));
    }
    Ok(actions)
}

/// Translates the `mutations` of the filter `header_mutation`.
pub(super) fn mutations(written: &Node<'_>) -> Translated<Vec<Action>> {
    let mutation =
        |one: &Node<'_>| one.get("remove").optional(removal)?.map_or_else(|| addition(&one.get("append")), Ok);
    let mut actions = vec![];
    for (side, action) in SIDES {
        actions.extend(written.get(&format!("{side}_mutations")).each(mutation)?.into_iter().map(action));
    }
    Ok(actions)
}

/// Translates the headers of a response that the proxy makes itself.
pub(super) fn of_reply(list: &Node<'_>) -> Translated<HeaderOperations> {
    let mut all = HeaderOperations::default();
    for HeaderChange { operations, .. } in list.each(addition)? {
        all.set.extend(operations.set);
        all.add.extend(operations.add);
    }
    Ok(all)
}

/// Translates what a connection manager does with `server`. Without a name it passes, as it does anyway.
pub(super) fn server(config: &Node<'_>) -> Translated<Option<Action>> {
    let modes =
        [("OVERWRITE", Some(None)), ("APPEND_IF_ABSENT", Some(Some(("server".into(), false)))), ("PASS_THROUGH", None)];
    let (mode, name) = (config.get("server_header_transformation").choice(&modes)?, config.get("server_name"));
    let set =
        name.optional(|name| change(Operation::Set, "server", name.text()?).or_else(|reason| name.refuse(reason)))?;
    Ok(set.zip(mode).map(|(set, only_if)| Action::ResponseHeaders(HeaderChange { only_if, ..set })))
}

fn removal(name: &Node<'_>) -> Translated<HeaderChange> {
    change(Operation::Remove, &name.text()?, String::new()).or_else(|reason| name.refuse(reason))
}

/// Translates a `HeaderValueOption`.
fn addition(written: &Node<'_>) -> Translated<HeaderChange> {
    let (name, value) = (written.at("header.key").text()?, written.at("header.value").text_or("")?);
    let (operation, exists) = written.get("append_action").choice(&APPEND_ACTIONS)?;
    let operation = if written.get("append").flag_or(true)? { operation } else { Operation::Set };
    let change = change(operation, &name, value).or_else(|reason| written.refuse(reason))?;
    Ok(HeaderChange { only_if: exists.map(|exists| (name, exists)), ..change })
}
