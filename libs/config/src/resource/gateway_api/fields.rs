//! Fields that several kinds have: host names, bounded lists and the API group.

use serde::{Deserialize, Deserializer, de::Error};

/// The API group.
pub const GROUP: &str = "gateway.networking.k8s.io";
/// The longest host name (RFC 1123).
const MAX_HOSTNAME_BYTES: usize = 253;

pub(super) fn own_group() -> String {
    GROUP.into()
}

/// Parses a list of at most `LIMIT` items.
pub(super) fn at_most<'de, D: Deserializer<'de>, T: Deserialize<'de>, const LIMIT: usize>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let items = Vec::deserialize(deserializer)?;
    if items.len() > LIMIT {
        return Err(D::Error::custom(format!("it has {} items; the limit is {LIMIT}", items.len())));
    }
    Ok(items)
}

/// Returns the path and reason of each failed check. A check is: whether it failed, a field below `path`, the reason.
pub(super) fn failed(path: &str, checks: &[(bool, &str, &str)]) -> Vec<(String, String)> {
    let failed = checks.iter().filter(|(has_failed, ..)| *has_failed);
    failed.map(|(_, field, reason)| (format!("{path}.{field}"), (*reason).to_owned())).collect()
}

/// A host name, or `*.suffix` for all names with one or more labels before the suffix. The default, `*`, is any name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct Hostname(String);

impl Default for Hostname {
    fn default() -> Self {
        Self("*".into())
    }
}

impl TryFrom<String> for Hostname {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_label = |label: &str| {
            let fits = label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
            fits && !label.is_empty() && label.trim_matches('-') == label
        };
        if text.len() <= MAX_HOSTNAME_BYTES && text.strip_prefix("*.").unwrap_or(&text).split('.').all(is_label) {
            return Ok(Self(text));
        }
        Err(format!("{text:?} is not a host name; write it in lower case, as example.com or *.example.com"))
    }
}

impl Hostname {
    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns true if this one stands for every name that `other` stands for.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.0.strip_prefix('*').map_or(self == other, |suffix| other.0.ends_with(suffix))
    }

    /// Returns the names that both stand for.
    #[must_use]
    pub fn intersection<'a>(&'a self, other: &'a Self) -> Option<&'a Self> {
        if self.covers(other) { Some(other) } else { other.covers(self).then_some(self) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PATTERN: &str = r"\*|(\*\.)?(a?b\.){0,2}b";

    proptest! {
        #[test]
        fn an_intersection_has_the_names_of_both(a in PATTERN, b in PATTERN, name in r"(a?b\.){0,3}b") {
            let (a, b, name) = (Hostname(a), Hostname(b), Hostname(name));
            let is_in_both = a.covers(&name) && b.covers(&name);
            prop_assert_eq!(a.intersection(&b).is_some_and(|both| both.covers(&name)), is_in_both);
        }
    }

    #[test]
    fn only_the_first_label_may_be_a_wildcard() {
        assert!(Hostname::try_from("*.a-b.example".to_owned()).is_ok());
        for wrong in ["", "*", "a.*.example", "*a.example", "A.example", "a..b", "-a", "a:80"] {
            assert!(Hostname::try_from(wrong.to_owned()).is_err(), "{wrong}");
        }
    }
}
