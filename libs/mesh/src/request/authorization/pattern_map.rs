//! A map from patterns that finds those which a value matches, at a cost that does not depend on their number.
//!
//! Prefixes, suffixes and address ranges are looked up once for each length in use. Templates form a tree of segments.
//! A glob is found by its longest part, so only globs with the same longest part are tried one by one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::{
    hash::FastMap,
    policy_attribute::{
        pattern::{Pattern, Value},
        template::Template,
    },
};

/// The patterns under one key. Only globs share a key with more than one other pattern.
type Bucket<T> = Vec<(Pattern, T)>;

/// A `T` for each pattern.
#[derive(Debug, Default)]
pub(super) struct PatternMap<T> {
    exact: FastMap<String, Bucket<T>>,
    prefixes: Affixes<T>,
    suffixes: Affixes<T>,
    globs: Affixes<T>,
    /// The position of each glob in its bucket, which may have thousands.
    glob_positions: FastMap<Vec<String>, usize>,
    templates: Node<T>,
    networks: FastMap<IpNet, Bucket<T>>,
    network_lengths: Vec<u8>,
}

impl<T: Default> PatternMap<T> {
    /// Changes the `T` of a pattern, which starts as the default.
    pub(super) fn update(&mut self, pattern: &Pattern, change: impl FnOnce(&mut T)) {
        if let Pattern::Glob(parts) = pattern {
            let bucket = self.globs.bucket(longest(parts));
            let position = *self.glob_positions.entry(parts.clone()).or_insert_with(|| {
                bucket.push((pattern.clone(), T::default()));
                bucket.len() - 1
            });
            if let Some((_, item)) = bucket.get_mut(position) {
                change(item);
            }
            return;
        }
        let bucket = self.bucket(pattern);
        if let Some((_, item)) = bucket.iter_mut().find(|(own, _)| own == pattern) {
            return change(item);
        }
        let mut item = T::default();
        change(&mut item);
        bucket.reserve_exact(1);
        bucket.push((pattern.clone(), item));
    }

    fn bucket(&mut self, pattern: &Pattern) -> &mut Bucket<T> {
        match pattern {
            Pattern::Present => self.prefixes.bucket(""),
            Pattern::Exact(text) => self.exact.entry(text.clone()).or_default(),
            Pattern::Prefix(prefix) => self.prefixes.bucket(prefix),
            Pattern::Suffix(suffix) => self.suffixes.bucket(suffix),
            Pattern::Glob(parts) => self.globs.bucket(longest(parts)),
            Pattern::Template(template) => self.templates.bucket(template),
            Pattern::Network(network) => {
                insert_sorted(&mut self.network_lengths, network.prefix_len());
                self.networks.entry(*network).or_default()
            }
        }
    }

    /// Visits the patterns that match a value.
    pub(super) fn each_match<'a>(&'a self, value: Value<'_>, visit: &mut impl FnMut(&Pattern, &'a T)) {
        let mut check = |bucket: &'a Bucket<T>| {
            bucket
                .iter()
                .filter(|(pattern, _)| pattern.matches(value))
                .for_each(|(pattern, item)| visit(pattern, item));
        };
        match value {
            Value::Text(text) => {
                self.exact.get(text).into_iter().for_each(&mut check);
                self.prefixes.at_start_of(text).for_each(&mut check);
                self.suffixes.at_end_of(text).for_each(&mut check);
                self.templates.walk(Some(text), &mut check);
                if !self.globs.lengths.is_empty() {
                    self.globs.inside_of(text).into_iter().for_each(&mut check);
                }
            }
            Value::Address(Some(address)) => self.networks_around(address).for_each(check),
            Value::Address(None) => {
                let families = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
                families.into_iter().flat_map(|address| self.networks_around(address)).for_each(check);
            }
        }
    }

    fn networks_around(&self, address: IpAddr) -> impl Iterator<Item = &Bucket<T>> {
        let networks = self.network_lengths.iter().map_while(move |length| IpNet::new(address, *length).ok());
        networks.filter_map(|network| self.networks.get(&network.trunc()))
    }
}

fn longest(parts: &[String]) -> &str {
    parts.iter().map(String::as_str).max_by_key(|part| part.len()).unwrap_or_default()
}

fn insert_sorted<T: Ord>(set: &mut Vec<T>, item: T) {
    if let Err(position) = set.binary_search(&item) {
        set.insert(position, item);
    }
}

/// Buckets by a part of the text, such as a prefix.
#[derive(Debug, Default)]
struct Affixes<T> {
    buckets: FastMap<String, Bucket<T>>,
    lengths: Vec<usize>,
}

impl<T> Affixes<T> {
    fn bucket(&mut self, affix: &str) -> &mut Bucket<T> {
        insert_sorted(&mut self.lengths, affix.len());
        self.buckets.entry(affix.into()).or_default()
    }

    fn at_start_of(&self, text: &str) -> impl Iterator<Item = &Bucket<T>> {
        self.lengths
            .iter()
            .take_while(|length| **length <= text.len())
            .filter_map(|length| self.buckets.get(text.get(..*length)?))
    }

    /// Returns each bucket whose key is anywhere in a text, once.
    fn inside_of(&self, text: &str) -> Vec<&Bucket<T>> {
        let mut found: Vec<_> =
            (0..=text.len()).filter_map(|start| text.get(start..)).flat_map(|rest| self.at_start_of(rest)).collect();
        found.sort_unstable_by_key(|bucket| bucket.as_ptr());
        found.dedup_by_key(|bucket| bucket.as_ptr());
        found
    }

    fn at_end_of(&self, text: &str) -> impl Iterator<Item = &Bucket<T>> {
        self.lengths
            .iter()
            .take_while(|length| **length <= text.len())
            .filter_map(|length| self.buckets.get(text.get(text.len() - length..)?))
    }
}

/// The templates that begin with the same segments.
#[derive(Debug, Default)]
struct Node<T> {
    /// Those that end here.
    complete: Bucket<T>,
    literals: FastMap<String, Box<Node<T>>>,
    /// Those that go on with `{*}`.
    any_segment: Option<Box<Node<T>>>,
    /// Those that go on with `{**}`, by the text after it.
    any_text: Affixes<T>,
}

impl<T: Default> Node<T> {
    fn bucket(&mut self, template: &Template) -> &mut Bucket<T> {
        let node = template.segments.iter().fold(self, |node, segment| match segment {
            Some(literal) => node.literals.entry(literal.clone()).or_default(),
            None => node.any_segment.get_or_insert_default(),
        });
        match &template.suffix {
            Some(suffix) => node.any_text.bucket(suffix),
            None => &mut node.complete,
        }
    }

    /// Visits the buckets for the rest of a path. `None`: the path has no more segments.
    fn walk<'a>(&'a self, rest: Option<&str>, visit: &mut impl FnMut(&'a Bucket<T>)) {
        let Some(rest) = rest else { return visit(&self.complete) };
        self.any_text.at_end_of(rest).for_each(&mut *visit);
        if self.literals.is_empty() && self.any_segment.is_none() {
            return;
        }
        let (segment, rest) = rest.split_once('/').map_or((rest, None), |(segment, rest)| (segment, Some(rest)));
        for next in self.literals.get(segment).into_iter().chain(&self.any_segment) {
            next.walk(rest, visit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy_attribute::Attribute;

    #[test]
    fn globs_with_a_star_at_both_ends_do_not_share_a_bucket() {
        let mut map = PatternMap::<Vec<usize>>::default();
        for number in (0..1000).chain([42]) {
            let pattern = Attribute::Namespace.pattern(&format!("*team{number}x*")).unwrap();
            map.update(&pattern, |numbers| numbers.push(number));
        }
        assert!(map.globs.buckets.values().all(|bucket| bucket.len() == 1));
        let mut found = vec![];
        map.each_match(Value::Text("é-team42x-team7x-team7x"), &mut |_, numbers| {
            found.extend(numbers.iter().copied())
        });
        found.sort_unstable();
        assert_eq!(found, [7, 42, 42]);
    }
}
