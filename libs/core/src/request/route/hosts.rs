//! Values by host name, with wildcards. A look-up costs the same however many hosts there are.

use std::{borrow::Cow, collections::HashMap};

/// Values by `a.example`, `*.example` or `*`. A wildcard stands for one label or more.
#[derive(Clone, Debug)]
pub struct HostTable<T> {
    exact: HashMap<String, T>,
    /// By what follows the `*`.
    wildcards: HashMap<String, T>,
    /// The lengths of the keys of `wildcards`, longest first.
    lengths: Vec<usize>,
}

impl<T> HostTable<T> {
    /// Returns the value of the most specific name that matches. Letter case and a final dot do not matter.
    #[must_use]
    pub fn get(&self, host: &str) -> Option<&T> {
        self.matching(host).next()
    }

    /// Returns the most specific name that matches, in lower case.
    #[must_use]
    pub fn name_for(&self, host: &str) -> Option<String> {
        let found = self.get(host)?;
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        if self.exact.contains_key(&host) {
            return Some(host);
        }
        let mut suffixes = self.lengths.iter().filter_map(|length| host.get(host.len().checked_sub(*length)?..));
        let suffix = suffixes.find(|suffix| self.wildcards.get(*suffix).is_some_and(|own| std::ptr::eq(own, found)))?;
        Some(format!("*{suffix}"))
    }

    /// Returns the values of all names that match, the most specific first.
    pub fn matching<'t, 'h>(&'t self, host: &'h str) -> impl Iterator<Item = &'t T> + use<'t, 'h, T> {
        let mut host = Cow::from(host.strip_suffix('.').unwrap_or(host));
        if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            host.to_mut().make_ascii_lowercase();
        }
        let exact = self.exact.get(&*host);
        exact.into_iter().chain(self.lengths.iter().filter_map(move |length| {
            let (start, suffix) = host.split_at_checked(host.len().checked_sub(*length)?)?;
            let is_possible = suffix.is_empty() || !start.is_empty() && suffix.starts_with(['.', '-']);
            is_possible.then(|| self.wildcards.get(suffix))?
        }))
    }
}

impl<T> Default for HostTable<T> {
    fn default() -> Self {
        Self { exact: HashMap::new(), wildcards: HashMap::new(), lengths: vec![] }
    }
}

impl<T> FromIterator<(String, T)> for HostTable<T> {
    /// Of equal names, the first one counts.
    fn from_iter<I: IntoIterator<Item = (String, T)>>(hosts: I) -> Self {
        let mut table = Self::default();
        for (mut host, value) in hosts {
            host.make_ascii_lowercase();
            match host.strip_prefix('*') {
                Some(suffix) => table.wildcards.entry(suffix.to_owned()).or_insert(value),
                None => table.exact.entry(host).or_insert(value),
            };
        }
        table.lengths = table.wildcards.keys().map(String::len).collect();
        table.lengths.sort_unstable_by(|a, b| b.cmp(a));
        table.lengths.dedup();
        table
    }
}
