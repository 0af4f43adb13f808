//! Expands the workspace's own `macro_rules!`, so that the items that they define are listed like all others.
//!
//! The matching is simpler than the compiler's: a type or an expression reaches to the next `,` or `;`. A call that
//! needs more matches no rule, and the caller reports that.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};

use crate::interface::crate_of;

/// The rules of each macro, by its name and its module.
#[derive(Default)]
pub(crate) struct Macros(BTreeMap<String, BTreeMap<String, TokenStream>>);

/// A part of either side of a rule.
enum Part {
    Token(TokenTree),
    Group(Delimiter, Vec<Part>),
    Variable(String),
    Repetition(Vec<Part>, Option<TokenTree>),
}

#[derive(Default)]
struct Captures {
    values: BTreeMap<String, Vec<TokenTree>>,
    /// One entry for each round of each repetition.
    rounds: Vec<Captures>,
}

impl Macros {
    pub fn define(&mut self, module: &str, name: String, rules: TokenStream) {
        self.0.entry(name).or_default().insert(module.to_owned(), rules);
    }

    /// Returns `None` if the macro is unknown, or if no rule matches.
    pub fn expand(&self, caller: &str, name: &str, input: TokenStream) -> Option<TokenStream> {
        let (module, rules) = self.0.get(name)?.iter().max_by_key(|(module, _)| caller.starts_with(*module))?;
        let own_crate = TokenTree::from(Ident::new(crate_of(module), Span::call_site()));
        parts(rules.clone()).windows(4).find_map(|rule| {
            let [Part::Group(_, pattern), _, _, Part::Group(_, body)] = rule else { return None };
            let mut captures = Captures::default();
            captures.match_all(pattern, input.clone())?;
            captures.values.insert("crate".to_owned(), vec![own_crate.clone()]);
            transcribe(body, &[&captures])
        })
    }
}

fn is_mark(token: &TokenTree, marks: &str) -> bool {
    matches!(token, TokenTree::Punct(mark) if marks.contains(mark.as_char()))
}

fn parts(tokens: TokenStream) -> Vec<Part> {
    let mut tokens = tokens.into_iter().peekable();
    let mut found = Vec::new();
    while let Some(token) = tokens.next() {
        found.push(match (tokens.next_if(|_| is_mark(&token, "$")), token) {
            (Some(TokenTree::Group(group)), _) => {
                let separator = tokens.next_if(|token| !is_mark(token, "*+?"));
                tokens.next();
                Part::Repetition(parts(group.stream()), separator)
            }
            (Some(name), _) => Part::Variable(name.to_string()),
            (None, TokenTree::Group(group)) => Part::Group(group.delimiter(), parts(group.stream())),
            (None, token) => Part::Token(token),
        });
    }
    found
}

fn after<'a>(expected: &TokenTree, input: &'a [TokenTree]) -> Option<&'a [TokenTree]> {
    let (first, rest) = input.split_first()?;
    (first.to_string() == expected.to_string()).then_some(rest)
}

impl Captures {
    fn match_all(&mut self, pattern: &[Part], input: TokenStream) -> Option<()> {
        let input: Vec<TokenTree> = input.into_iter().collect();
        self.match_start(pattern, &input)?.is_empty().then_some(())
    }

    /// Returns the input that follows the match.
    fn match_start<'a>(&mut self, pattern: &[Part], mut input: &'a [TokenTree]) -> Option<&'a [TokenTree]> {
        let mut pattern = pattern.iter();
        while let Some(part) = pattern.next() {
            match part {
                Part::Token(token) => input = after(token, input)?,
                Part::Group(delimiter, inner) => match input {
                    [TokenTree::Group(group), rest @ ..] if group.delimiter() == *delimiter => {
                        self.match_all(inner, group.stream())?;
                        input = rest;
                    }
                    _ => return None,
                },
                Part::Variable(name) => {
                    let Part::Token(kind) = pattern.nth(1)? else { return None };
                    let length = match (kind.to_string().as_str(), input.first()?) {
                        ("ident", TokenTree::Ident(_)) | ("literal", TokenTree::Literal(_)) | ("tt", _) => 1,
                        ("meta" | "ty" | "expr" | "path", _) => input.split(|token| is_mark(token, ",;")).next()?.len(),
                        _ => return None,
                    };
                    let (value, rest) = input.split_at(length);
                    self.values.insert(name.clone(), value.to_vec());
                    input = rest;
                }
                Part::Repetition(inner, separator) => loop {
                    let mut round = Self::default();
                    let Some(rest) = round.match_start(inner, input).filter(|rest| rest.len() < input.len()) else {
                        break;
                    };
                    self.rounds.push(round);
                    input = separator.as_ref().and_then(|separator| after(separator, rest)).unwrap_or(rest);
                },
            }
        }
        Some(input)
    }

    fn is_used_by(&self, body: &[Part]) -> bool {
        let uses_value = |part: &Part| match part {
            Part::Token(_) => false,
            Part::Variable(name) => self.values.contains_key(name),
            Part::Group(_, inner) | Part::Repetition(inner, _) => self.is_used_by(inner),
        };
        body.iter().any(uses_value) || self.rounds.iter().any(|round| round.is_used_by(body))
    }
}

/// `scopes` holds the captures of the rule, followed by those of the current round of each repetition around `body`.
fn transcribe(body: &[Part], scopes: &[&Captures]) -> Option<TokenStream> {
    let mut output = TokenStream::new();
    for part in body {
        match part {
            Part::Token(token) => output.extend([token.clone()]),
            Part::Group(delimiter, inner) => {
                output.extend([TokenTree::from(Group::new(*delimiter, transcribe(inner, scopes)?))]);
            }
            Part::Variable(name) => output.extend(scopes.iter().find_map(|scope| scope.values.get(name))?.clone()),
            Part::Repetition(inner, separator) => {
                for (index, round) in scopes.last()?.rounds.iter().filter(|round| round.is_used_by(inner)).enumerate() {
                    output.extend(separator.clone().filter(|_| index > 0));
                    output.extend(transcribe(inner, &[scopes, &[round]].concat())?);
                }
            }
        }
    }
    Some(output)
}
