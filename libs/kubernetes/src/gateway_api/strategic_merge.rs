//! Kubernetes' strategic merge patch, for the fields that the parameters of a Gateway may set.

use serde_json::{Map, Value};

/// The lists whose items are merged, each with the field that identifies an item. A patch replaces other lists.
const MERGE_KEYS: [(&str, &str); 4] = [
    ("containers", "name"),
    ("imagePullSecrets", "name"),
    ("ports", "port"),
    ("topologySpreadConstraints", "topologyKey"),
];
const DIRECTIVE: &str = "$patch";

/// Applies a patch. A field is removed by `null` or `$patch: delete`, and emptied first by `$patch: replace`.
pub(super) fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else { return target.clone_from(patch) };
    let mut fields = match target.take() {
        Value::Object(fields) if !has_directive(patch, "replace") => fields,
        _ => Map::new(),
    };
    for (field, change) in changes.iter().filter(|(field, _)| *field != DIRECTIVE) {
        if change.is_null() || has_directive(change, "delete") {
            fields.remove(field);
            continue;
        }
        let value = fields.entry(field).or_insert(Value::Null);
        match (MERGE_KEYS.iter().find(|(list, _)| list == field), change) {
            (Some((_, key)), Value::Array(changes)) => merge_items(value, changes, key),
            _ => merge(value, change),
        }
    }
    *target = fields.into();
}

fn merge_items(target: &mut Value, changes: &[Value], key: &str) {
    let replaces = |change: &Value| has_directive(change, "replace") && change.get(key).is_none();
    let mut items = match target.take() {
        Value::Array(items) if !changes.iter().any(replaces) => items,
        _ => vec![],
    };
    let (deletions, changes): (Vec<_>, Vec<_>) =
        changes.iter().filter(|change| !replaces(change)).partition(|change| has_directive(change, "delete"));
    items.retain(|item| deletions.iter().all(|deletion| deletion.get(key) != item.get(key)));
    // Items of one patch do not merge with each other: two constraints can have the same topology key.
    let mut added = vec![];
    for change in changes {
        match items.iter_mut().find(|item| item.get(key) == change.get(key)) {
            Some(item) => merge(item, change),
            None => added.push(change.clone()),
        }
    }
    *target = items.into_iter().chain(added).collect();
}

fn has_directive(value: &Value, directive: &str) -> bool {
    value.get(DIRECTIVE).is_some_and(|own| own == directive)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mappings_and_lists_with_a_key_are_merged_and_other_lists_replaced() {
        let ports = json!([{"port": 80, "name": "a"}, {"port": 81}]);
        for (field, before, patch, after) in [
            ("labels", json!({"a": "1", "b": "2"}), json!({"a": null, "c": "3"}), json!({"b": "2", "c": "3"})),
            ("labels", json!({"a": "1"}), json!({"$patch": "replace", "c": "3"}), json!({"c": "3"})),
            ("tolerations", json!([{"key": "a"}]), json!([{"key": "b"}]), json!([{"key": "b"}])),
            ("ports", ports.clone(), json!([{"$patch": "replace"}, {"port": 82}]), json!([{"port": 82}])),
            (
                "ports",
                ports,
                json!([{"port": 80, "nodePort": 30080}, {"port": 81, "$patch": "delete"}, {"port": 82}]),
                json!([{"port": 80, "name": "a", "nodePort": 30080}, {"port": 82}]),
            ),
        ] {
            let mut object = json!({field: before, "other": 1});
            merge(&mut object, &json!({field: patch}));
            assert_eq!(object, json!({field: after, "other": 1}));
        }
    }
}
