//! Translates regular expressions of RE2, which Envoy uses, for the crate `regex`.
//!
//! In RE2, `\d`, `\s`, `\w` and `\b` know only ASCII, `\Q…\E` quotes, a brace that begins no repetition stands for itself,
//! and classes have neither nested classes nor operators.

use std::str::Chars;

/// Returns an expression for `regex` that means what `text` means to RE2. What is invalid stays invalid.
pub(super) fn translate(text: &str) -> String {
    let (mut rest, mut out) = (text.chars(), String::new());
    while let Some(character) = rest.next() {
        match character {
            '\\' => escape(&mut rest, &mut out),
            '[' => class(&mut rest, &mut out),
            '{' if !is_repetition(rest.as_str()) => out.push_str(r"\{"),
            other => out.push(other),
        }
    }
    out
}

fn is_repetition(after_brace: &str) -> bool {
    let Some((counts, _)) = after_brace.split_once('}') else { return false };
    let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
    !min.is_empty() && min.bytes().chain(max.bytes()).all(|byte| byte.is_ascii_digit())
}

/// Translates what follows a backslash.
fn escape(rest: &mut Chars<'_>, out: &mut String) {
    match rest.next() {
        Some('d') => out.push_str("[0-9]"),
        Some('D') => out.push_str("[^0-9]"),
        Some('w') => out.push_str("[0-9A-Za-z_]"),
        Some('W') => out.push_str("[^0-9A-Za-z_]"),
        Some('s') => out.push_str(r"[\t\n\f\r ]"),
        Some('S') => out.push_str(r"[^\t\n\f\r ]"),
        Some('b') => out.push_str(r"(?-u:\b)"),
        Some(literal @ ('<' | '>')) => out.push(literal),
        Some('Q') => {
            let (quoted, after) = rest.as_str().split_once(r"\E").unwrap_or((rest.as_str(), ""));
            out.push_str(&regex::escape(quoted));
            *rest = after.chars();
        }
        Some(letter @ ('p' | 'P' | 'x')) => {
            out.extend(['\\', letter]);
            out.extend(take(rest, '{'));
        }
        other => out.extend(std::iter::once('\\').chain(other)),
    }
}

/// Translates what follows an opening bracket, up to the closing one.
fn class(rest: &mut Chars<'_>, out: &mut String) {
    out.push('[');
    out.extend(take(rest, '^'));
    out.extend(take(rest, ']').map(|_| r"\]"));
    while let Some(character) = rest.next() {
        let named = rest.as_str().split_once(":]").filter(|(name, _)| character == '[' && name.starts_with(':'));
        match (character, named) {
            (_, Some((name, after))) => {
                out.extend(["[", name, ":]"]);
                *rest = after.chars();
            }
            (']', _) => return out.push(']'),
            ('\\', _) => escape(rest, out),
            ('[' | '&' | '~', _) => out.extend(['\\', character]),
            _ => out.push(character),
        }
    }
}

fn take(rest: &mut Chars<'_>, expected: char) -> Option<char> {
    *rest = rest.as_str().strip_prefix(expected)?.chars();
    Some(expected)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(expression: &str, text: &str) -> bool {
        regex::Regex::new(&format!("^(?:{})$", translate(expression))).unwrap().is_match(text)
    }

    #[test]
    fn expressions_mean_what_they_mean_to_re2() {
        for (expression, yes, no) in [
            (r"\d{2,}", "123", "١٢"),
            (r"[\w-.]+", "a-b.c", "ä"),
            (r"/users/{id}", "/users/{id}", "/users/1"),
            (r"\Q.*\E+", ".**", "ab"),
            (r"[a&&b[]+", "a&[b", "c"),
            (r"[][:digit:]]+", "]1", "d"),
            (r"\<\p{Greek}\x{41}\/", "<αA/", "<aA/"),
        ] {
            assert!(matches(expression, yes) && !matches(expression, no), "{expression}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_translated_with_bounded_growth(text in r"[\\\[\]{}:^,QEdWp0-9ä]{0,40}") {
            prop_assert!(translate(&text).len() <= 7 * text.len());
        }
    }
}
