//! Pure: Kubernetes' label selectors, as NetworkPolicies and webhooks have them.

use isthmus_access::json::{list_at, text_at};
use serde_json::{Map, Value};

/// Returns the labels of an object.
pub fn labels_of(object: &Value) -> &Value {
    object.get("metadata").and_then(|metadata| metadata.get("labels")).unwrap_or(&Value::Null)
}

/// Returns true if a selector matches labels. An empty selector matches all.
pub fn matches(selector: &Value, labels: &Value) -> bool {
    let mut wanted = selector.get("matchLabels").and_then(Value::as_object).into_iter().flatten();
    let mut expressions = selector.get("matchExpressions").and_then(Value::as_array).into_iter().flatten();
    wanted.all(|(key, value)| labels.get(key) == Some(value)) && expressions.all(|expression| holds(expression, labels))
}

fn holds(expression: &Value, labels: &Value) -> bool {
    let value = labels.get(text_at(expression, "/key"));
    let is_listed = value.is_some_and(|value| list_at(expression, "/values").contains(value));
    match text_at(expression, "/operator") {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        _ => false,
    }
}

/// Returns the fewest labels with which a pod matches a selector.
pub fn example_labels(selector: &Value) -> Value {
    let mut labels = selector.get("matchLabels").and_then(Value::as_object).cloned().unwrap_or_else(Map::new);
    for expression in list_at(selector, "/matchExpressions") {
        if ["In", "Exists"].contains(&text_at(expression, "/operator")) {
            labels.entry(text_at(expression, "/key")).or_insert_with(|| text_at(expression, "/values/0").into());
        }
    }
    Value::Object(labels)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_labels_and_expressions_have_to_match() {
        let selector = json!({ "matchLabels": { "app": "web" }, "matchExpressions": [
            { "key": "tier", "operator": "In", "values": ["a", "b"] },
            { "key": "team", "operator": "Exists" },
            { "key": "track", "operator": "NotIn", "values": ["canary"] },
            { "key": "old", "operator": "DoesNotExist" },
        ] });
        let example = example_labels(&selector);
        assert!(matches(&selector, &example) && matches(&json!({}), &Value::Null));
        for (key, value) in [("app", "db"), ("tier", "c"), ("track", "canary"), ("old", "")] {
            let mut labels = example.clone();
            labels[key] = value.into();
            assert!(!matches(&selector, &labels), "{key}");
        }
    }
}
