//! Refuses a regular expression that this build cannot compile, although a control plane of another release has accepted it.
//! It would match nothing, and so switch a guard off.

use serde::{Deserialize, Deserializer, de::Error};

use crate::{model::StringMatch, re2::Pattern};

pub(super) fn one<'de, D: Deserializer<'de>>(deserializer: D) -> Result<StringMatch, D::Error> {
    check(StringMatch::deserialize(deserializer)?)
}

pub(super) fn optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<StringMatch>, D::Error> {
    Option::<StringMatch>::deserialize(deserializer)?.map(check::<D::Error>).transpose()
}

pub(super) fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<StringMatch>, D::Error> {
    Vec::<StringMatch>::deserialize(deserializer)?.into_iter().map(check::<D::Error>).collect()
}

fn check<E: Error>(rule: StringMatch) -> Result<StringMatch, E> {
    if let StringMatch::Regex(pattern) = &rule {
        Pattern::new(pattern.as_str()).map_err(E::custom)?;
    }
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::model::Resource;

    #[test]
    fn filters_with_an_expression_that_does_not_compile_are_refused() {
        let read = |regex: &str| {
            let condition = json!({"property": "path", "any_of": [{"regex": regex}], "is_negated": false});
            let filter = json!({
                "origin": "", "labels": {}, "directions": [], "level": "route", "conditions": [condition], "action": "grpcWeb"
            });
            let filters = json!({"kind": "filters", "namespace": "shop", "filters": [filter]});
            Resource::from_json(filters.to_string().as_bytes())
        };
        read("/admin/.*").unwrap();
        assert!(read("[a").unwrap_err().to_string().contains("unclosed"));
    }
}
