//! Rules as digests, in a form that tells whether some rules match all calls that another rule matches. The names and the
//! order of policies do not matter, nor how values are divided among rules.

use std::collections::BTreeSet;

use isthmus_mesh::model::{
    is_default,
    security::authorization::{Attribute, Condition, Rule},
};
use serde::{Deserialize, Serialize};

use super::{configuration::Configuration, digest::Digest};

/// The most comparisons of a value with a clause for one clause. Another cluster chooses the values.
const MAX_STEPS: usize = 100_000;

/// Conditions that must all hold: those of one source, of one operation and of `when`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Clause(Vec<Term>);

/// What a condition is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Topic {
    Token,
    Caller,
    Address,
    Request,
    /// Only that the caller is in the mesh.
    Mesh,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Term {
    topic: Topic,
    key: Digest,
    /// If true, none of the values may match. Otherwise one must.
    #[serde(default, skip_serializing_if = "is_default")]
    not: bool,
    values: BTreeSet<Value>,
}

/// The spellings of a value, and some patterns that match all that it matches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Value(BTreeSet<Digest>, BTreeSet<Digest>);

impl Value {
    fn new(key: &Attribute, text: &str, configuration: &Configuration) -> Self {
        // A header may have a password.
        if matches!(key, Attribute::Header(_)) && text != "*" {
            return Self([Digest::of_secret(text)].into(), BTreeSet::new());
        }
        let text = if *key == Attribute::Host { text.to_ascii_lowercase() } else { text.to_owned() };
        let mut wider = vec![];
        if *key == Attribute::Path {
            // A digest of every prefix would give the path away letter by letter.
            wider.push(format!("{}*", text.trim_end_matches(['*', '/'])));
            if let Some((first, _)) = text.strip_prefix('/').and_then(|rest| rest.split_once('/')) {
                wider.extend([format!("/{first}*"), format!("/{first}/*")]);
            }
        }
        let spellings = [Digest::of(&text), Digest::of(configuration.without_own_name(&text))];
        Self(spellings.into(), wider.iter().filter(|one| **one != text).map(Digest::of).collect())
    }

    fn includes(&self, Self(spellings, wider): &Self) -> bool {
        self.0.iter().any(|own| spellings.contains(own) || wider.contains(own) || *own == Digest::of("*"))
    }
}

impl Term {
    fn new(key: &Attribute, not: bool, texts: &[String], configuration: &Configuration) -> Self {
        let topic = match key {
            _ if key.is_from_token() => Topic::Token,
            _ if key.is_from_certificate() && texts.iter().any(|text| text == "*") => Topic::Mesh,
            _ if key.is_from_certificate() => Topic::Caller,
            _ if key.is_caller_address() => Topic::Address,
            _ => Topic::Request,
        };
        // Each region has its own networks, so "all but our own addresses" is the same rule everywhere.
        let is_regional = *key == Attribute::DestinationIp || not && key.is_caller_address();
        let values = texts.iter().map(|text| Value::new(key, if is_regional { "" } else { text }, configuration));
        Self { topic, key: Digest::of(key.to_string()), not, values: values.collect() }
    }

    fn includes(&self, value: &Value) -> bool {
        self.values.iter().any(|own| own.includes(value))
    }

    fn is_like(&self, other: &Self) -> bool {
        self.key == other.key && self.not == other.not
    }
}

impl Clause {
    /// Returns one clause for each pair of a source and an operation.
    pub(super) fn all_of(rule: &Rule, configuration: &Configuration) -> impl Iterator<Item = Self> + use<> {
        let terms = |conditions: &Vec<Condition>| {
            let lists =
                conditions.iter().flat_map(|one| [(&one.key, false, &one.values), (&one.key, true, &one.not_values)]);
            let lists = lists.filter(|(.., texts)| !texts.is_empty());
            Vec::from_iter(lists.map(|(key, not, texts)| Term::new(key, not, texts, configuration)))
        };
        let alternatives = |list: &[_]| if list.is_empty() { vec![vec![]] } else { list.iter().map(terms).collect() };
        let operations = alternatives(&rule.to);
        let when = terms(&rule.when);
        alternatives(&rule.from).into_iter().flat_map(move |source| {
            let sorted = |operation| BTreeSet::from_iter(source.iter().chain(operation).chain(&when).cloned());
            Vec::from_iter(operations.iter().map(|operation| Self(sorted(operation).into_iter().collect())))
        })
    }

    /// Returns the topic of a condition or an exception that a wider clause does without.
    pub(super) fn dropped_in(&self, wider: &Self) -> Option<Topic> {
        let is_kept = |term: &Term| {
            let mut alike = wider.0.iter().filter(|other| other.is_like(term) && other.topic == term.topic);
            alike.any(|other| !term.not || term.values.iter().all(|value| other.includes(value)))
        };
        self.0.iter().filter(|term| !is_kept(term)).map(|term| term.topic).min()
    }

    pub(super) fn tests_token(&self) -> bool {
        self.0.iter().any(|term| term.topic == Topic::Token)
    }

    /// Returns true if only requests with a token can match.
    pub(super) fn needs_token(&self) -> bool {
        self.0.iter().any(|term| term.topic == Topic::Token && !term.not)
    }

    /// Returns true if all requests without a token match.
    pub(super) fn matches_all_without_token(&self) -> bool {
        self.0.iter().all(|term| term.topic == Topic::Token && term.not)
    }

    /// Returns true if it is certain that each call that matches it also matches one of the others.
    pub(super) fn is_covered_by<'a>(&self, others: impl IntoIterator<Item = &'a Self>) -> bool {
        let follows = |term: &Term| {
            // Only a caller of the mesh has a name or a namespace.
            if term.topic == Topic::Mesh && !term.not && self.0.iter().any(|own| own.topic == Topic::Caller && !own.not)
            {
                return true;
            }
            let mut alike = self.0.iter().filter(|own| own.is_like(term));
            alike.any(|own| !term.not || term.values.iter().all(|value| own.includes(value)))
        };
        let candidates: Vec<_> = others.into_iter().filter(|other| other.0.iter().all(follows)).collect();
        candidates.contains(&self) || self.has_all_values_in(candidates)
    }

    /// Tries each combination of its values. Combinations that leave the same candidates are followed only once.
    fn has_all_values_in(&self, candidates: Vec<&Self>) -> bool {
        let mut branches = BTreeSet::from([Vec::from_iter(0..candidates.len())]);
        let mut steps = 0;
        for term in self.0.iter().filter(|term| !term.not) {
            steps += term.values.len() * branches.iter().map(Vec::len).sum::<usize>();
            if steps > MAX_STEPS {
                return false;
            }
            let mut next = BTreeSet::new();
            for value in &term.values {
                let accepts = |other: &&Self| other.0.iter().all(|one| !one.is_like(term) || one.includes(value));
                let accepting: Vec<bool> = candidates.iter().map(accepts).collect();
                let stays = |index: &usize| accepting.get(*index) == Some(&true);
                next.extend(branches.iter().map(|branch| branch.iter().copied().filter(stays).collect::<Vec<_>>()));
            }
            branches = next;
        }
        branches.iter().all(|branch| !branch.is_empty())
    }
}
