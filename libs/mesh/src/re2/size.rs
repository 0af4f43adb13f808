//! Estimates the size of a compiled regular expression without compiling it.
//!
//! Compiling `.{1,900}` takes a thousand times as long as parsing it. The estimate is never below the real size, and the
//! time that compiling takes is about proportional to it.

use regex_syntax::{
    hir::{Class, Hir, HirKind},
    utf8::Utf8Sequences,
};

/// The bytes of a state of the automaton, with one transition.
const STATE_BYTES: usize = 40;
/// The states around every expression, such as its anchors.
const FIXED_STATES: usize = 16;
/// What a named class such as `\pL` counts as. Looking it up takes time even if the automaton is small in the end.
const NAMED_CLASS_BYTES: usize = 8 << 10;
/// What a class or a range beyond ASCII counts as if case is ignored. The parser then visits each of its characters.
const FOLDED_CLASS_BYTES: usize = 256 << 10;

/// Returns the most bytes that the automaton of a parsed expression takes.
pub(super) fn of_automaton(expression: &Hir) -> usize {
    states(expression).saturating_add(FIXED_STATES).saturating_mul(STATE_BYTES)
}

/// The parser limits the depth of an expression, and so this recursion.
fn states(expression: &Hir) -> usize {
    let sum = |parts: &[Hir]| parts.iter().map(states).fold(0, usize::saturating_add);
    match expression.kind() {
        HirKind::Empty | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Bytes(class)) => 2 + class.ranges().len(),
        HirKind::Class(Class::Unicode(class)) => {
            let sequences = class.iter().flat_map(|range| Utf8Sequences::new(range.start(), range.end()));
            2 + sequences.map(|sequence| sequence.len()).sum::<usize>()
        }
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1) as usize;
            states(&repetition.sub).saturating_add(1).saturating_mul(copies).saturating_add(2)
        }
        HirKind::Capture(capture) => states(&capture.sub).saturating_add(2),
        HirKind::Concat(parts) => sum(parts),
        // Alternatives that are literals become a trie, which has two states for a byte.
        HirKind::Alternation(parts) => sum(parts)
            .saturating_add(parts.len())
            .saturating_mul(if parts.iter().all(|part| matches!(part.kind(), HirKind::Literal(_))) { 2 } else { 1 })
            .saturating_add(2),
    }
}

/// Returns the time that parsing a text takes, as the bytes of an automaton that takes as long to compile.
pub(super) fn of_parsing(text: &str) -> usize {
    let named = text.matches(r"\p").count() + text.matches(r"\P").count();
    let sets_ignore_case = |rest: &str| rest.split([':', ')']).next().is_some_and(|flags| flags.contains('i'));
    let is_wide = |end: &&str| {
        end.starts_with(|first: char| !first.is_ascii()) || [r"\x{", r"\u", r"\U"].iter().any(|it| end.starts_with(it))
    };
    let ignores_case = text.split("(?").skip(1).any(sets_ignore_case);
    let folded = if ignores_case { named + text.split('-').skip(1).filter(is_wide).count() } else { 0 };
    text.len() * STATE_BYTES + named * NAMED_CLASS_BYTES + folded * FOLDED_CLASS_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn compiles_within_estimate(text: &str) -> bool {
        let estimate = of_automaton(&regex_syntax::parse(text).unwrap());
        regex::RegexBuilder::new(&format!("^(?:{text})$")).size_limit(estimate).build().is_ok()
    }

    #[test]
    fn the_estimate_is_enough_for_large_classes_and_tries() {
        for text in ["", ".{1,20}", r"\pL+", "(?i)[^k]{9}", "(a|bc|bd|efg|e){9}", "(?:|a|){30}", "(?:(?:a?)*){2,}"] {
            assert!(compiles_within_estimate(text), "{text}");
        }
    }

    fn expressions() -> impl Strategy<Value = String> {
        let atoms = ["a", "bcd", "é", ".", "[^/]", "[0-9a-f]", "(?i:k)", "^", "", r"(?-u:\b)"];
        prop::sample::select(atoms.to_vec()).prop_map(String::from).prop_recursive(3, 12, 3, |inner| {
            let operators = prop::sample::select(vec!["*", "+", "?", "*?", "{3}", "{0,4}", "{2,}"]);
            prop_oneof![
                (inner.clone(), operators).prop_map(|(text, operator)| format!("(?:{text}){operator}")),
                prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
                prop::collection::vec(inner, 2..4).prop_map(|parts| parts.concat()),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn the_estimate_is_never_below_the_real_size(text in expressions()) {
            let repeated = format!("(?:{text}){{4}}");
            prop_assert!(compiles_within_estimate(&repeated));
        }
    }
}
