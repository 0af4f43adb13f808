//! Finds the first rule that a call matches without evaluating the others.
//!
//! A rule is expanded into clauses, one for each pair of a source and an operation. A clause has one bit for each
//! condition with `values`, and one for all its `notValues`. Each value of a call is looked up once, and the patterns
//! that it matches set their bits, for 64 clauses at a time. A clause whose conditions are all met and that is not
//! excluded makes its rule a candidate. The index may name too many candidates and never too few: [`Rule::matches`]
//! decides.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::{
    call::{Attributes, Form, is_pseudo_header},
    header_lines::folded_hash,
    pattern_map::PatternMap,
    rule::{Condition, Effect, Rule},
};
use crate::{hash::FastMap, policy_attribute::Attribute};

/// The conditions of a clause that are indexed. With the word for `notValues`, a block has the size of a cache line.
const CONDITIONS: usize = 7;
/// How often the expansion may repeat a list of values. Beyond it the list is not indexed, which bounds the memory.
const MAX_COPIES: usize = 64;
const BLOCK_WORDS: usize = CONDITIONS + 1;
const EXCLUDED: usize = CONDITIONS;
const BLOCK_CLAUSES: usize = u64::BITS as usize;

/// The state of 64 clauses, one in each bit: a word for each condition that is met, and a last for being excluded.
type Block = [u64; BLOCK_WORDS];

/// The bits that a pattern sets in one word.
#[derive(Debug)]
struct Posting {
    /// The position among the words of all blocks.
    word: usize,
    clauses: u64,
}

type Postings = SmallVec<[Posting; 1]>;
type ByAttribute = BTreeMap<Attribute, Box<PatternMap<Postings>>>;

/// Rules, by the values that they ask for.
#[derive(Debug)]
pub(super) struct Index {
    effect: Effect,
    /// `None`: the rule never matches.
    rules: Vec<Option<Rule>>,
    /// The rule of each clause.
    clauses: Vec<usize>,
    /// The state before any lookup: only the conditions that a clause does not have are met.
    blocks: Vec<Block>,
    /// The attributes that are looked up for every call.
    fixed: ByAttribute,
    /// Headers by the hash of their folded name, and outermost claims by name. Only those of a call are looked up.
    headers: FastMap<u64, ByAttribute>,
    claims: FastMap<String, ByAttribute>,
}

impl Index {
    pub(super) fn new(rules: impl Iterator<Item = Option<Rule>>, effect: Effect) -> Self {
        let (fixed, headers, claims) = Default::default();
        let mut index = Self { effect, rules: vec![], clauses: vec![], blocks: vec![], fixed, headers, claims };
        for rule in rules {
            rule.iter().for_each(|rule| index.add_clauses(rule));
            index.rules.push(rule);
        }
        index
    }

    fn add_clauses(&mut self, rule: &Rule) {
        let (long, short) =
            if rule.from.len() > rule.to.len() { (&rule.from, &rule.to) } else { (&rule.to, &rule.from) };
        if long.len() * short.len() > MAX_COPIES {
            return long.iter().for_each(|conditions| self.add_clause(conditions.iter()));
        }
        for (one, other) in long.iter().flat_map(|one| short.iter().map(move |other| (one, other))) {
            self.add_clause(one.iter().chain(other).chain(&rule.when));
        }
    }

    fn add_clause<'a>(&mut self, conditions: impl Iterator<Item = &'a Condition>) {
        let (block, bit) = (self.clauses.len() / BLOCK_CLAUSES, 1 << (self.clauses.len() % BLOCK_CLAUSES));
        self.clauses.push(self.rules.len());
        let mut indexed = 0;
        for Condition { attribute, values, not_values } in conditions {
            let patterns = self.patterns_of(attribute);
            not_values.iter().for_each(|pattern| patterns.update(pattern, |list| post(list, block, EXCLUDED, bit)));
            if !values.is_empty() && indexed < CONDITIONS {
                values.iter().for_each(|pattern| patterns.update(pattern, |list| post(list, block, indexed, bit)));
                indexed += 1;
            }
        }
        self.blocks.resize(block + 1, Block::default());
        if let Some([met @ .., _]) = self.blocks.last_mut() {
            met.iter_mut().skip(indexed).for_each(|word| *word |= bit);
        }
    }

    fn patterns_of(&mut self, attribute: &Attribute) -> &mut PatternMap<Postings> {
        let group = match attribute {
            Attribute::Header(name) if !is_pseudo_header(name) => self.headers.entry(folded_hash(name)).or_default(),
            Attribute::Claim(path) => self.claims.entry(path.first().cloned().unwrap_or_default()).or_default(),
            _ => &mut self.fixed,
        };
        group.entry(attribute.clone()).or_default()
    }

    pub(super) fn tests_header(&self, name: &str) -> bool {
        self.headers.contains_key(&folded_hash(name))
    }

    /// Returns the position of the first rule that matches.
    pub(super) fn first_match(&self, call: &Attributes<'_>) -> Option<usize> {
        let rule = |position: usize| self.rules.get(position)?.as_ref();
        self.candidates(call).find(|position| rule(*position).is_some_and(|rule| rule.matches(call, self.effect)))
    }

    /// Returns the positions of the rules that may match, in order.
    pub(super) fn candidates(&self, call: &Attributes<'_>) -> impl Iterator<Item = usize> {
        let mut blocks = SmallVec::<[Block; 2]>::from_slice(&self.blocks);
        for (attribute, patterns) in self.groups_of(call).into_iter().flatten() {
            self.look_up(call, attribute, patterns, &mut blocks);
        }
        let rules =
            blocks.into_iter().zip(self.clauses.chunks(BLOCK_CLAUSES)).flat_map(|([met @ .., excluded], rules)| {
                let mut bits = met.iter().fold(!excluded, |all, word| all & word);
                std::iter::from_fn(move || {
                    let rule = rules.get(bits.trailing_zeros() as usize)?;
                    bits &= bits - 1;
                    Some(*rule)
                })
            });
        let mut last = None;
        rules.filter(move |rule| last.replace(*rule) != Some(*rule))
    }

    fn look_up(
        &self,
        call: &Attributes<'_>,
        attribute: &Attribute,
        patterns: &PatternMap<Postings>,
        blocks: &mut [Block],
    ) {
        let mut matched = SmallVec::<[(&Postings, bool); 8]>::new();
        let mut has_substitute = false;
        call.each(attribute, &mut |value, form| {
            has_substitute |= form == Form::Substitute;
            patterns.each_match(value, &mut |pattern, postings| {
                matched.push((postings, form == Form::Plain && !pattern.is_doubtful_for(value)));
            });
        });
        // A caller may repeat a value many times.
        matched.sort_unstable_by_key(|(postings, is_sure)| (postings.as_ptr(), !is_sure));
        matched.dedup_by_key(|(postings, _)| postings.as_ptr());
        for (postings, is_sure) in matched {
            set_bits(blocks, postings, self.effect == Effect::Grants || (is_sure && !has_substitute));
        }
    }

    /// Returns the attributes to look up for a call, each once.
    fn groups_of(&self, attributes: &Attributes<'_>) -> SmallVec<[&ByAttribute; 8]> {
        let mut groups = SmallVec::<[&ByAttribute; 8]>::from_slice(&[&self.fixed]);
        // Most rules test no header, and then the headers are not read.
        if !self.headers.is_empty()
            && let Some(lines) = attributes.header_lines()
        {
            groups.extend(lines.hashes().filter_map(|hash| self.headers.get(&hash)));
        }
        let claims = attributes.call.tokens().flat_map(|(claims, _)| claims.payload().keys());
        groups.extend(claims.filter_map(|name| self.claims.get(name)));
        groups
    }
}

fn post(postings: &mut Postings, block: usize, offset: usize, bit: u64) {
    let word = block * BLOCK_WORDS + offset;
    match postings.iter_mut().rev().take(BLOCK_WORDS).find(|posting| posting.word == word) {
        Some(posting) => posting.clauses |= bit,
        None => postings.push(Posting { word, clauses: bit }),
    }
}

fn set_bits(blocks: &mut [Block], postings: &[Posting], may_exclude: bool) {
    let words = blocks.as_flattened_mut();
    for posting in postings.iter().filter(|posting| may_exclude || posting.word % BLOCK_WORDS != EXCLUDED) {
        if let Some(word) = words.get_mut(posting.word) {
            *word |= posting.clauses;
        }
    }
}
