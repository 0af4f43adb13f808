//! The transport of a link for people: which one, since when, and why.

use super::time_format::format_duration;

/// What carries the new streams of a link.
pub struct Transport<'a> {
    /// `quic`, `tcp` or `transit`.
    pub name: &'a str,
    /// The cluster that gives transit, or nothing.
    pub via: &'a str,
    /// `None` if the gateway is of an earlier release.
    pub age_ms: Option<u64>,
}

impl Transport<'_> {
    /// Returns a text such as `quic for 3m 20s` or `transit through eu-west for 5s`.
    pub fn describe(&self) -> String {
        let via = if self.via.is_empty() { String::new() } else { format!(" through {}", self.via) };
        let age_ms = self.age_ms.filter(|_| !self.name.is_empty());
        let age = age_ms.map(|age_ms| format!(" for {}", format_duration(age_ms / 1000))).unwrap_or_default();
        format!("{}{via}{age}", self.name)
    }
}
