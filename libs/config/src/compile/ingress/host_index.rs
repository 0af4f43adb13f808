//! Finds what objects say about a host, or about all hosts of a domain, without a look at other hosts.

use std::collections::{BTreeMap, BTreeSet};

/// The longest name in the DNS. A wildcard with a longer suffix covers no name.
const MAX_NAME_BYTES: usize = 253;

/// Ordered values for each host. A wildcard is a host like any other.
#[derive(Clone, Debug)]
pub(super) struct HostIndex<T> {
    /// The hosts are written backwards, so the hosts of a domain follow each other.
    by_host: BTreeMap<String, BTreeSet<T>>,
}

impl<T> Default for HostIndex<T> {
    fn default() -> Self {
        Self { by_host: BTreeMap::new() }
    }
}

impl<T: Ord> HostIndex<T> {
    /// Adds a value to a host, or removes it.
    pub(super) fn set(&mut self, host: &str, value: T, is_present: bool) {
        let key = backwards(host);
        let mut values = self.by_host.remove(&key).unwrap_or_default();
        if is_present {
            values.insert(value);
        } else {
            values.remove(&value);
        }
        if !values.is_empty() {
            self.by_host.insert(key, values);
        }
    }

    pub(super) fn get<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.by_host.get(&backwards(host)).into_iter().flatten()
    }

    pub(super) fn hosts_ending_with(&self, suffix: &str) -> Vec<String> {
        let prefix = backwards(suffix);
        let keys = self.by_host.range(prefix.clone()..).map(|(key, _)| key.as_str());
        keys.take_while(|key| key.starts_with(&prefix)).map(backwards).collect()
    }
}

/// Returns what may follow the `*` of a wildcard that covers a host: the longest suffix first, and the empty suffix last.
pub(super) fn suffixes(host: &str) -> impl Iterator<Item = &str> {
    (host.len().saturating_sub(MAX_NAME_BYTES)..=host.len()).filter_map(move |start| host.get(start..))
}

fn backwards(host: &str) -> String {
    host.chars().rev().collect()
}
