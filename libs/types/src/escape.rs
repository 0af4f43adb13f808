//! Keeps users' text from acting as more than text in terminals, logs and metrics.
//!
//! Whoever writes an object or sends a request chooses text that operators read. A control character in that text could
//! command a terminal or forge a line, and a bidirectional control could reorder what is displayed.
//!
//! The escapes are those of JSON, such as `\n` and `\u001b`, so a JSON document means the same after it is escaped.
//! Backslashes stay as they are, so escaping twice changes nothing.

use std::{borrow::Cow, fmt::Write as _};

/// Returns true for the C0 and C1 controls, the separators of lines and paragraphs, and Unicode's `Bidi_Control`.
#[must_use]
pub fn is_special(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes a text that has to stay on one line.
#[must_use]
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, &[], "\\")
}

/// Escapes a text whose line feeds and tabs are its own layout.
#[must_use]
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, &['\n', '\t'], "\\")
}

/// Escapes text in the format of Prometheus. That format has no escapes for these characters, so the backslash is
/// doubled, and becomes a part of the label's value.
#[must_use]
pub fn metrics(text: &str) -> Cow<'_, str> {
    escape(text, &['\n'], "\\\\")
}

fn escape<'a>(text: &'a str, kept: &[char], backslash: &str) -> Cow<'a, str> {
    let is_escaped = |character: char| is_special(character) && !kept.contains(&character);
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !is_escaped(character) => out.push(character),
            '\n' => out.extend([backslash, "n"]),
            '\r' => out.extend([backslash, "r"]),
            '\t' => out.extend([backslash, "t"]),
            _ => write!(out, "{backslash}u{:04x}", u32::from(character)).unwrap_or_default(),
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "é\x1b[31m\n\t\r\x7f\u{9b}\u{2028}\u{202e}\u{2066}→";

    #[test]
    fn controls_become_visible_and_other_text_stays() {
        assert_eq!(line(TEXT), r"é\u001b[31m\n\t\r\u007f\u009b\u2028\u202e\u2066→");
        assert_eq!(line(&line(TEXT)), line(TEXT));
        assert_eq!(lines("a\n\tb\r"), "a\n\tb\\r");
        assert_eq!(metrics("a{b=\"\u{9b}\"} 1\n"), "a{b=\"\\\\u009b\"} 1\n");
    }

    #[test]
    fn json_means_the_same_after_it_is_escaped() {
        let value = serde_json::json!({ TEXT: [TEXT, "\\\u{9b}"] });
        let escaped = lines(&format!("{value:#}")).into_owned();
        assert!(!escaped.replace('\n', "").contains(is_special), "{escaped}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
