//! The claims of a verified JWT, as policies and routes read them.

use serde_json::{Map, Value};

/// The claims that Istio always reads as lists of words.
const SPACE_DELIMITED: [&str; 2] = ["scope", "permission"];

/// The payload of a token whose signature, issuer, audience and lifetime were verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims(Map<String, Value>);

impl Claims {
    /// Takes a payload. `scope`, `permission` and the claims in `space_delimited` (nested ones as `a.b`) become lists
    /// of their words.
    #[must_use]
    pub fn new(mut payload: Map<String, Value>, space_delimited: &[String]) -> Self {
        for name in SPACE_DELIMITED.into_iter().chain(space_delimited.iter().map(String::as_str)) {
            let path = if payload.contains_key(name) { Some(vec![name]) } else { dotted_path(&payload, name) };
            if let Some((first, rest)) = path.as_deref().and_then(<[_]>::split_first)
                && let Some(outer) = payload.get_mut(*first)
                && let Some(claim) = rest.iter().try_fold(outer, |outer, name| outer.get_mut(*name))
                && let Some(text) = claim.as_str()
            {
                *claim = text.split(' ').filter(|word| !word.is_empty()).collect();
            }
        }
        Self(payload)
    }

    /// Returns all claims.
    #[must_use]
    pub fn payload(&self) -> &Map<String, Value> {
        &self.0
    }

    /// Returns a claim by its name and those of the objects around it, the outermost first.
    #[must_use]
    pub fn get(&self, path: &[impl AsRef<str>]) -> Option<&Value> {
        let (first, rest) = path.split_first()?;
        rest.iter().try_fold(self.0.get(first.as_ref())?, |outer, name| outer.get(name.as_ref()))
    }

    /// Returns the items of a claim that is a list, or else the claim alone.
    #[must_use]
    pub fn items(&self, path: &[impl AsRef<str>]) -> &[Value] {
        match self.get(path) {
            Some(Value::Array(items)) => items,
            Some(value) => std::slice::from_ref(value),
            None => &[],
        }
    }

    /// Returns a claim that is a string, or the strings of a list.
    pub fn strings<'a, N: AsRef<str>>(&'a self, path: &[N]) -> impl Iterator<Item = &'a str> + use<'a, N> {
        self.items(path).iter().filter_map(Value::as_str)
    }

    /// Returns an outermost claim, such as `iss`, if it is a string that is not empty.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    /// Returns the request principal, `<iss>/<sub>`.
    #[must_use]
    pub fn principal(&self) -> Option<String> {
        Some([self.text("iss")?, self.text("sub")?].join("/"))
    }
}

/// Returns the claim with a name in which each dot leads into an object or belongs to a key, as in
/// `kubernetes.io.namespace`. If a payload fits several readings, the one with the shorter keys counts, which is Istio's.
#[must_use]
pub fn dotted_claim<'a>(payload: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    let path = dotted_path(payload, name)?;
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(payload.get(*first)?, |outer, name| outer.get(*name))
}

/// Returns the keys that lead to that claim. The search follows the payload, so it visits each of its objects only once.
fn dotted_path<'a>(object: &Map<String, Value>, name: &'a str) -> Option<Vec<&'a str>> {
    let through = |(key, inner): (&String, &Value)| {
        let rest = name.strip_prefix(key.as_str())?.strip_prefix('.')?;
        let mut path = dotted_path(inner.as_object()?, rest)?;
        path.insert(0, name.get(..key.len())?);
        Some(path)
    };
    let nested = object.iter().filter_map(through).min_by_key(|path| path.first().map(|key| key.len()));
    nested.or_else(|| object.contains_key(name).then(|| vec![name]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dot_leads_into_an_object_or_belongs_to_a_key() {
        for (payload, expected) in [
            (json!({"a": {"b": {"c": "x y"}}}), true),
            (json!({"a.b.c": "x y"}), true),
            (json!({"a.b": {"c": "x y"}, "a": {"b": 1}}), true),
            (json!({"a": {"b.c": "x y"}, "a.b": {"c": "z"}}), true),
            (json!({"a": "x y", "a.": {"b.c": "x y"}}), false),
        ] {
            let payload = payload.as_object().unwrap();
            assert_eq!(dotted_claim(payload, "a.b.c").cloned(), expected.then(|| json!("x y")), "{payload:?}");
            let claims = Claims::new(payload.clone(), &["a.b.c".into()]);
            assert_eq!(dotted_claim(claims.payload(), "a.b.c").cloned(), expected.then(|| json!(["x", "y"])));
        }
    }
}
