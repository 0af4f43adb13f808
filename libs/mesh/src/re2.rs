//! Regular expressions that users write. Matching takes linear time.

mod size;
mod translate;

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use self::translate::translate;

/// The longest regular expression, in bytes. Istio has the same limit.
const MAX_PATTERN_BYTES: usize = 1024;
/// The most memory that a compiled regular expression may take.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// A regular expression in the syntax of RE2. A proxy compiles it when a request first needs it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Pattern {
    text: String,
    #[serde(skip)]
    compiled: Arc<Compiled>,
}

#[derive(Default)]
struct Compiled {
    whole: OnceLock<Option<Regex>>,
    part: OnceLock<Option<Regex>>,
}

impl Pattern {
    /// Checks a regular expression.
    ///
    /// # Errors
    /// Says why it is invalid or too large.
    pub fn new(text: &str) -> Result<Self, String> {
        if text.len() > MAX_PATTERN_BYTES {
            return Err(format!("the regular expression has {} bytes; the limit is {MAX_PATTERN_BYTES}", text.len()));
        }
        check(&translate(text)).map_err(|error| {
            let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("{text:?} is not a regular expression in the syntax of RE2: {cause}")
        })?;
        Ok(Self { text: text.to_owned(), compiled: Arc::default() })
    }

    /// Returns what checking and compiling an expression costs, as an estimate of its compiled size in bytes. It compiles
    /// nothing. An expression that is too large counts as the largest valid one, because compiling stops there.
    #[must_use]
    pub fn cost(text: &str) -> usize {
        if text.len() > MAX_PATTERN_BYTES {
            return 0;
        }
        let automaton = regex_syntax::parse(&translate(text)).map_or(0, |parsed| size::of_automaton(&parsed));
        size::of_parsing(text) + automaton.min(MAX_COMPILED_BYTES)
    }

    /// Returns the expression as it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns true if all of `text` matches.
    #[must_use]
    pub fn matches_whole(&self, text: &str) -> bool {
        let whole = self.compiled.whole.get_or_init(|| build(&anchored(&translate(&self.text))).ok());
        whole.as_ref().is_some_and(|regex| regex.is_match(text))
    }

    /// Returns the expression for finding parts of a text.
    #[must_use]
    pub fn unanchored(&self) -> Option<&Regex> {
        self.compiled.part.get_or_init(|| build(&translate(&self.text)).ok()).as_ref()
    }
}

/// Checks that a proxy can compile a translated expression, both as it is and with anchors.
fn check(expression: &str) -> Result<(), String> {
    let parse = |text: &str| regex_syntax::parse(text).map_err(|error| error.to_string());
    let whole = anchored(expression);
    // Each form can be invalid alone: the anchors' group balances `a)(b`, and a comment of `(?x)` swallows its end.
    parse(expression)?;
    // Only compiling tells whether an expression with a larger estimate fits.
    if size::of_automaton(&parse(&whole)?) > MAX_COMPILED_BYTES {
        build(&whole).map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn anchored(expression: &str) -> String {
    format!("^(?:{expression})$")
}

fn build(expression: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(expression).size_limit(MAX_COMPILED_BYTES).build()
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}

impl fmt::Debug for Pattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_and_oversized_expressions_are_refused() {
        for (text, cause) in [("a)(b", "unopened group"), ("[a", "unclosed"), ("(.{900}){900}", "size limit")] {
            assert!(Pattern::new(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn the_cost_follows_the_compiled_size_and_not_the_length() {
        assert!(Pattern::cost(r"/api/v1/[^/]+/items/\d+(/.*)?") < 8 << 10);
        assert!(Pattern::cost("(?i)/straße/[a-z]+") < 8 << 10);
        assert!(Pattern::cost(".{1,900}") >= MAX_COMPILED_BYTES);
        assert!(Pattern::cost(r"(?i)[a-\x{fff}]") >= 256 << 10);
    }
}
