//! Narrows the conditions of many routes down to the few that a request can meet.
//!
//! A condition is filed under a hash of the text that its paths begin with. If many share that, it is also filed under
//! the exact value that it wants of a header or a query parameter. One pass over a request's path yields the hashes of
//! all its prefixes. The caller checks each candidate, so a collision costs time and never changes the result.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasherDefault, Hasher},
};

use smallvec::SmallVec;

use super::head::RequestHead;
use crate::model::{HttpMatch, HttpRoute, StringMatch};

/// Up to this many conditions of one prefix are checked one by one.
const MAX_UNKEYED: usize = 4;

/// The index of a route, and of a condition in it. The least one that matches wins.
pub(super) type Position = (usize, usize);
/// Positions in ascending order.
type Positions = SmallVec<[Position; 1]>;
type ByHash<T> = HashMap<u64, T, BuildHasherDefault<TextHash>>;

#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    /// True at each length that a prefix has.
    lengths: Vec<bool>,
    groups: ByHash<Group>,
}

/// The conditions with the same prefix.
#[derive(Clone, Debug, Default)]
struct Group {
    unkeyed: Positions,
    keyed: BTreeMap<Field, ByHash<Positions>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    Header(String),
    QueryParameter(String),
}

impl Index {
    pub(super) fn new(routes: &[HttpRoute]) -> Self {
        let (mut lengths, mut by_prefix) = (vec![], ByHash::<Vec<_>>::default());
        let always = [HttpMatch::default()];
        for (index, route) in routes.iter().enumerate() {
            let rules = if route.matches.is_empty() { &always } else { route.matches.as_slice() };
            for (number, rule) in rules.iter().enumerate() {
                let prefix = prefix_of(rule);
                lengths.resize(lengths.len().max(prefix.len() + 1), false);
                if let Some(is_used) = lengths.get_mut(prefix.len()) {
                    *is_used = true;
                }
                by_prefix.entry(hash(&prefix)).or_default().push(((index, number), rule));
            }
        }
        Self { lengths, groups: by_prefix.into_iter().map(|(hash, rules)| (hash, Group::new(&rules))).collect() }
    }

    /// Calls `visit` with lists that together have every condition that the request meets.
    pub(super) fn candidates(&self, request: &RequestHead<'_>, mut visit: impl FnMut(&[Position])) {
        let (mut bytes, mut prefix) = (request.path_and_query().0.bytes().chain(*b"/"), TextHash::default());
        for is_used in &self.lengths {
            if *is_used && let Some(group) = self.groups.get(&prefix.0) {
                group.candidates(request, &mut visit);
            }
            let Some(byte) = bytes.next() else { return };
            prefix.write(&[byte]);
        }
    }
}

impl Group {
    fn new(rules: &[(Position, &HttpMatch)]) -> Self {
        let mut uses = BTreeMap::<_, usize>::new();
        for key in rules.iter().flat_map(|(_, rule)| exact_values(rule)) {
            *uses.entry(key).or_default() += 1;
        }
        let mut group = Self::default();
        for (position, rule) in rules {
            let rarest = exact_values(rule).min_by_key(|key| uses.get(key).copied());
            match rarest.filter(|_| rules.len() > MAX_UNKEYED) {
                Some((field, value)) => group.keyed.entry(field).or_default().entry(value).or_default().push(*position),
                None => group.unkeyed.push(*position),
            }
        }
        group
    }

    fn candidates(&self, request: &RequestHead<'_>, visit: &mut impl FnMut(&[Position])) {
        for (field, by_value) in &self.keyed {
            let value = match field {
                Field::Header(name) => request.header(name).map(|value| hash(&value)),
                Field::QueryParameter(name) => request.query_parameter(name).map(hash),
            };
            if let Some(positions) = value.and_then(|value| by_value.get(&value)) {
                visit(positions);
            }
        }
        visit(&self.unkeyed);
    }
}

fn exact_values(rule: &HttpMatch) -> impl Iterator<Item = (Field, u64)> {
    let authority = rule.authority.iter().map(|value| (Field::Header(":authority".into()), value));
    let headers = rule.headers.iter().map(|(name, value)| (Field::Header(name.clone()), value));
    let parameters = rule.query_params.iter().map(|(name, value)| (Field::QueryParameter(name.clone()), value));
    authority.chain(headers).chain(parameters).filter_map(|(field, value)| match value {
        StringMatch::Exact(text) => Some((field, hash(text))),
        _ => None,
    })
}

/// Returns a text that every matching path begins with, once a slash is appended to the path.
fn prefix_of(rule: &HttpMatch) -> String {
    match &rule.uri {
        Some(StringMatch::Exact(path) | StringMatch::PathPrefix(path)) => format!("{path}/"),
        Some(StringMatch::Prefix(prefix)) => prefix.clone(),
        Some(StringMatch::Regex(pattern)) => literal_prefix(pattern.as_str()),
        Some(StringMatch::Present) | None => String::new(),
    }
}

/// Returns a text that every match of an expression begins with. In doubt it is shorter than it could be.
fn literal_prefix(expression: &str) -> String {
    let is_in_group = |before: &str| {
        let before = before.trim_end_matches(|letter| !"()]\\".contains(letter));
        before.ends_with('(') && !before.ends_with("\\(")
    };
    if !expression.match_indices('|').all(|(at, _)| expression.get(..at).is_some_and(is_in_group)) {
        return String::new();
    }
    let (mut prefix, mut letters) = (String::new(), expression.trim_start_matches('^').chars().peekable());
    while let Some(letter) = letters.next() {
        match letter {
            'a'..='z' | 'A'..='Z' | '0'..='9' | '/' | '-' | '_' => prefix.push(letter),
            '\\' if matches!(letters.peek(), Some('/' | '.' | '-')) => prefix.extend(letters.next()),
            '.' | '[' | '$' => break,
            // It may make the last letter optional. Even `+` does, if another repetition follows it.
            _ => {
                prefix.pop();
                break;
            }
        }
    }
    prefix
}

fn hash(text: &str) -> u64 {
    let mut hash = TextHash::default();
    hash.write(text.as_bytes());
    hash.0
}

/// A fast hash that ignores letter case. Only the configuration chooses the keys of the tables.
#[derive(Default)]
struct TextHash(u64);

impl Hasher for TextHash {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(byte.to_ascii_lowercase().into()));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0.rotate_left(26)
    }
}
