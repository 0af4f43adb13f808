//! Divides a script into tokens, as far as it takes to tell names from strings and comments.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Token<'a> {
    /// A name, a keyword or a number.
    Word(&'a str),
    /// What stands between the quotes of a string, with its escapes.
    Text(&'a str),
    /// The operator `..`, `...` or `==`, or any other character.
    Symbol(&'a str),
}

/// Returns the tokens of a script, each with its line. A string or comment that is not closed ends with the script.
pub(crate) fn tokens(source: &str) -> Vec<(Token<'_>, usize)> {
    let mut all = vec![];
    let mut line = 1;
    let mut rest = source;
    while !rest.is_empty() {
        let (token, behind) = next(rest);
        all.extend(token.map(|token| (token, line)));
        line += rest.bytes().take(rest.len() - behind.len()).filter(|byte| *byte == b'\n').count();
        rest = behind;
    }
    all
}

/// Reads at least one character. White space and comments have no token.
fn next(text: &str) -> (Option<Token<'_>>, &str) {
    if let Some(comment) = text.strip_prefix("--") {
        let (_, rest) = long_string(comment).or_else(|| comment.split_once('\n')).unwrap_or_default();
        return (None, rest);
    }
    if let Some((content, rest)) = long_string(text).or_else(|| quoted_string(text)) {
        return (Some(Token::Text(content)), rest);
    }
    let is_of_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_' || !letter.is_ascii();
    let (word, rest) = text.split_at(text.find(|letter| !is_of_word(letter)).unwrap_or(text.len()));
    if !word.is_empty() {
        return (Some(Token::Word(word)), rest);
    }
    let operator = ["...", "..", "=="].into_iter().find(|operator| text.starts_with(operator));
    // What is not of a word is ASCII.
    let (symbol, rest) = text.split_at(operator.map_or(1, str::len));
    ((!symbol.trim().is_empty()).then_some(Token::Symbol(symbol)), rest)
}

/// Reads `[[…]]` or `[==[…]==]`.
fn long_string(text: &str) -> Option<(&str, &str)> {
    let opened = text.strip_prefix('[')?;
    let content = opened.trim_start_matches('=');
    let level = opened.len() - content.len();
    let content = content.strip_prefix('[')?;
    Some(content.split_once(&format!("]{}]", "=".repeat(level))).unwrap_or((content, "")))
}

fn quoted_string(text: &str) -> Option<(&str, &str)> {
    let quote = text.chars().next().filter(|quote| ['"', '\''].contains(quote))?;
    let content = text.get(1..)?;
    let mut letters = content.char_indices();
    while let Some((at, letter)) = letters.next() {
        if letter == quote {
            return Some((content.get(..at)?, content.get(at + 1..)?));
        }
        if letter == '\\' {
            letters.next();
        }
    }
    Some((content, ""))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn strings_and_comments_hide_what_is_in_them() {
        let found = tokens("a --[=[ b ]] \n ]=] .. 'c\\'d' -- e\n[[f\n]] g");
        let expected = [
            (Token::Word("a"), 1),
            (Token::Symbol(".."), 2),
            (Token::Text("c\\'d"), 2),
            (Token::Text("f\n"), 3),
            (Token::Word("g"), 4),
        ];
        assert_eq!(found, expected);
    }

    proptest! {
        #[test]
        fn any_text_has_tokens_within_its_lines(text in r#"[-\[\]='"\\a. \né\x0b]{0,40}"#) {
            let lines = 1 + text.matches('\n').count();
            prop_assert!(tokens(&text).iter().all(|(_, line)| (1..=lines).contains(line)));
        }
    }
}
