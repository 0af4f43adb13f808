//! Values by host name, with wildcards. A look-up costs the same however many hosts there are, and a changed clone shares
//! most of its entries with the original.

use std::{borrow::Cow, collections::HashMap, sync::Arc};

use crate::hash::{fnv1a, mix};

/// The mean number of names in a shard from which the shards are divided.
const MAX_SHARD: usize = 128;

/// Values by `a.example`, `*.example` or `*`. A wildcard stands for one label or more.
#[derive(Clone, Debug)]
pub struct HostTable<T> {
    exact: Shards<T>,
    /// By what follows the `*`.
    wildcards: Shards<T>,
    /// The lengths that keys of `wildcards` have or had, longest first.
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
        if self.exact.get(&host).is_some() {
            return Some(host);
        }
        let mut suffixes = self.lengths.iter().filter_map(|length| host.get(host.len().checked_sub(*length)?..));
        let suffix = suffixes.find(|suffix| self.wildcards.get(suffix).is_some_and(|own| std::ptr::eq(own, found)))?;
        Some(format!("*{suffix}"))
    }

    /// Returns all names and wildcards, in no particular order.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        self.exact.keys().map(str::to_owned).chain(self.wildcards.keys().map(|suffix| format!("*{suffix}")))
    }

    /// Returns the values of all names that match, the most specific first.
    pub fn matching<'t, 'h>(&'t self, host: &'h str) -> impl Iterator<Item = &'t T> + use<'t, 'h, T> {
        let mut host = Cow::from(host.strip_suffix('.').unwrap_or(host));
        if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            host.to_mut().make_ascii_lowercase();
        }
        let exact = self.exact.get(&host);
        exact.into_iter().chain(self.lengths.iter().filter_map(move |length| {
            let (start, suffix) = host.split_at_checked(host.len().checked_sub(*length)?)?;
            let is_possible = suffix.is_empty() || !start.is_empty() && suffix.starts_with(['.', '-']);
            is_possible.then(|| self.wildcards.get(suffix))?
        }))
    }
}

impl<T: Clone> HostTable<T> {
    /// Sets or removes the value of a name.
    pub fn set(&mut self, name: &str, value: Option<T>) {
        let name = name.to_ascii_lowercase();
        let Some(suffix) = name.strip_prefix('*') else { return self.exact.set(&name, value) };
        if let Err(position) = self.lengths.binary_search_by(|length| suffix.len().cmp(length)) {
            self.lengths.insert(position, suffix.len());
        }
        self.wildcards.set(suffix, value);
    }
}

impl<T> Default for HostTable<T> {
    fn default() -> Self {
        Self { exact: Shards::of(HashMap::new()), wildcards: Shards::of(HashMap::new()), lengths: vec![] }
    }
}

impl<T> FromIterator<(String, T)> for HostTable<T> {
    /// Of equal names, the first one counts.
    fn from_iter<I: IntoIterator<Item = (String, T)>>(hosts: I) -> Self {
        let mut exact = HashMap::<Arc<str>, T>::new();
        let mut wildcards = HashMap::<Arc<str>, T>::new();
        for (mut host, value) in hosts {
            host.make_ascii_lowercase();
            match host.strip_prefix('*') {
                Some(suffix) => wildcards.entry(suffix.into()).or_insert(value),
                None => exact.entry(host.into()).or_insert(value),
            };
        }
        let mut lengths: Vec<_> = wildcards.keys().map(|suffix| suffix.len()).collect();
        lengths.sort_unstable_by(|a, b| b.cmp(a));
        lengths.dedup();
        Self { exact: Shards::of(exact), wildcards: Shards::of(wildcards), lengths }
    }
}

/// A hash map in parts, of which a change copies one.
#[derive(Clone, Debug)]
struct Shards<T> {
    shards: Vec<Arc<HashMap<Arc<str>, T>>>,
    len: usize,
}

impl<T> Shards<T> {
    fn of(all: HashMap<Arc<str>, T>) -> Self {
        Self { len: all.len(), shards: if all.is_empty() { vec![] } else { vec![Arc::new(all)] } }
    }

    fn get(&self, name: &str) -> Option<&T> {
        self.shards.get(self.position(name))?.get(name)
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        self.shards.iter().flat_map(|shard| shard.keys()).map(AsRef::as_ref)
    }

    fn position(&self, name: &str) -> usize {
        match self.shards.len() {
            0 | 1 => 0,
            count => (mix(fnv1a(name.bytes())) % count as u64) as usize,
        }
    }
}

impl<T: Clone> Shards<T> {
    fn set(&mut self, name: &str, value: Option<T>) {
        if self.len >= self.shards.len() * MAX_SHARD {
            self.divide();
        }
        let position = self.position(name);
        let Some(shard) = self.shards.get_mut(position).map(Arc::make_mut) else { return };
        match value {
            Some(value) => self.len += usize::from(shard.insert(name.into(), value).is_none()),
            None => self.len -= usize::from(shard.remove(name).is_some()),
        }
    }

    fn divide(&mut self) {
        let count = 2 * self.len / MAX_SHARD + 1;
        let empty = Self { shards: (0..count).map(|_| Arc::default()).collect(), len: 0 };
        let old = std::mem::replace(self, empty);
        for (name, value) in old.shards.iter().flat_map(|shard| shard.iter()) {
            self.set(name, Some(value.clone()));
        }
    }
}
