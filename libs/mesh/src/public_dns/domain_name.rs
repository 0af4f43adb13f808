//! A name in the public DNS.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The most characters of a name without its final dot (RFC 1035, 2.3.4).
const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

/// A name in lower case, without a final dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct DomainName(String);

impl DomainName {
    /// Returns its text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns true if it is the name of the zone, or a name below it.
    #[must_use]
    pub fn is_in(&self, zone: &Self) -> bool {
        self.0.strip_suffix(&zone.0).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }

    /// Returns the name without its first label. `None`: it has only one.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        self.0.split_once('.').map(|(_, parent)| Self(parent.to_owned()))
    }

    /// Appends the name of a zone.
    ///
    /// # Errors
    /// Says that the result is too long.
    pub fn below(&self, zone: &Self) -> Result<Self, String> {
        format!("{self}.{zone}").parse()
    }
}

impl FromStr for DomainName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // People copy names from zone files, which have the final dot.
        let name = text.strip_suffix('.').unwrap_or(text);
        if name.len() > MAX_NAME {
            return Err(format!("a name in DNS has up to {MAX_NAME} characters, and one has {}", name.len()));
        }
        if name == "@" || name.starts_with('*') {
            return Err(format!(
                "{text:?} is an apex or a wildcard, which cannot be listed; list a plain name such as www, and point your own record at it"
            ));
        }
        let is_label = |label: &str| {
            (1..=MAX_LABEL).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        if !name.split('.').all(is_label) {
            return Err(format!(
                "{text:?} is not a name in DNS; write labels of up to {MAX_LABEL} letters, digits and inner hyphens, with dots \
                 between them"
            ));
        }
        let last = name.rsplit('.').next().unwrap_or(name);
        if name.contains('.') && last.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(format!("{text:?} looks like an address; write a name such as www.example.com"));
        }
        Ok(Self(name.to_ascii_lowercase()))
    }
}

impl TryFrom<String> for DomainName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> DomainName {
        text.parse().unwrap()
    }

    #[test]
    fn letter_case_and_a_final_dot_do_not_matter() {
        assert_eq!(name("WWW.Example.com."), name("www.example.com"));
    }

    #[test]
    fn a_zone_has_only_whole_labels_below_it() {
        assert!(name("www.edge.test").is_in(&name("edge.test")) && name("edge.test").is_in(&name("edge.test")));
        assert!(!name("hedge.test").is_in(&name("edge.test")));
    }

    #[test]
    fn other_texts_are_refused() {
        let long_label = "a".repeat(64);
        let long_name = "a.".repeat(127) + "a";
        for text in
            ["", ".", "@", "*.a", "a..b", "-a", "a b", "http://a", "bücher.test", "192.0.2.1", &long_label, &long_name]
        {
            assert!(text.parse::<DomainName>().is_err(), "{text}");
        }
    }
}
