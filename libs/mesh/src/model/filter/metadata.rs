//! A condition on the dynamic metadata of a request, which scripts and verified tokens set.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value};

use crate::model::StringMatch;

/// The namespace of the metadata that has the claims of verified tokens.
pub const JWT_METADATA: &str = "envoy.filters.http.jwt_authn";

/// Envoy's `MetadataMatcher`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataMatch {
    /// The namespace, which is usually the name of a filter.
    pub namespace: String,
    /// The keys that lead to the value.
    pub path: Vec<String>,
    /// What the value must be.
    pub value: ValueMatch,
    /// If true, the opposite.
    pub is_negated: bool,
}

impl MetadataMatch {
    /// Returns true if the entries of its namespace meet the condition.
    #[must_use]
    pub fn matches(&self, entries: Option<&Map<String, Value>>) -> bool {
        let mut keys = self.path.iter();
        let outermost = keys.next().and_then(|key| entries?.get(key));
        let value = outermost.and_then(|outermost| keys.try_fold(outermost, |outer, key| outer.get(key)));
        value.is_some_and(|value| self.value.matches(value)) != self.is_negated
    }
}

/// Envoy's `ValueMatcher`. A missing value matches nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ValueMatch {
    /// Any value.
    Present,
    /// This boolean, number or null.
    Equal(Value),
    /// A number from the first one to below the second one.
    Range(Number, Number),
    /// A string.
    Text(#[serde(deserialize_with = "super::checked::one")] StringMatch),
    /// A list with such an item.
    Item(Box<Self>),
    /// One of these.
    Any(Vec<Self>),
}

impl ValueMatch {
    fn matches(&self, value: &Value) -> bool {
        match self {
            Self::Present => true,
            // Lua does not tell 1 from 1.0, whereas JSON values do.
            Self::Equal(Value::Number(own)) => own.as_f64() == value.as_f64(),
            Self::Equal(own) => own == value,
            Self::Range(start, end) => (start.as_f64()..end.as_f64()).contains(&value.as_f64()),
            Self::Text(own) => value.as_str().is_some_and(|text| own.matches(text)),
            Self::Item(own) => value.as_array().is_some_and(|items| items.iter().any(|item| own.matches(item))),
            Self::Any(all) => all.iter().any(|own| own.matches(value)),
        }
    }
}
