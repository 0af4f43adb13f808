//! The items of a pattern that match one byte: a literal, `.`, a class such as `%d`, or a set in brackets.

/// One such item.
#[derive(Clone, Copy)]
pub(super) enum Class<'a> {
    Any,
    Literal(u8),
    /// The byte behind a `%`.
    Escaped(u8),
    /// What stands between the brackets.
    Set(&'a [u8]),
}

impl<'a> Class<'a> {
    /// Reads the item at the start of a pattern, and returns the rest too.
    pub(super) fn parse(pattern: &'a [u8]) -> Result<(Self, &'a [u8]), &'static str> {
        match pattern {
            [] | [b'%'] => Err("malformed pattern (ends with '%')"),
            [b'%', escaped, rest @ ..] => Ok((Self::Escaped(*escaped), rest)),
            [b'.', rest @ ..] => Ok((Self::Any, rest)),
            [b'[', rest @ ..] => parse_set(rest).ok_or("malformed pattern (missing ']')"),
            [literal, rest @ ..] => Ok((Self::Literal(*literal), rest)),
        }
    }

    /// Returns the steps that one comparison counts as.
    pub(super) fn cost(self) -> usize {
        if let Self::Set(items) = self { items.len() } else { 1 }
    }

    pub(super) fn matches(self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Literal(own) => own == byte,
            Self::Escaped(letter) => is_of_class(byte, letter),
            Self::Set([b'^', items @ ..]) => !is_in_set(byte, items),
            Self::Set(items) => is_in_set(byte, items),
        }
    }
}

fn parse_set(pattern: &[u8]) -> Option<(Class<'_>, &[u8])> {
    let mut end = usize::from(pattern.first() == Some(&b'^'));
    // The first item may be a `]`.
    loop {
        end += if *pattern.get(end)? == b'%' { 2 } else { 1 };
        if *pattern.get(end)? == b']' {
            return Some((Class::Set(pattern.get(..end)?), pattern.get(end + 1..)?));
        }
    }
}

fn is_in_set(byte: u8, mut items: &[u8]) -> bool {
    loop {
        let (is_found, rest) = match items {
            [] => return false,
            // A range that ends with `%` leaves the next `%` to escape the closing bracket.
            [b'%'] => return byte == b']',
            [b'%', letter, rest @ ..] => (is_of_class(byte, *letter), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
        if is_found {
            return true;
        }
        items = rest;
    }
}

/// A capital letter stands for the complement, and what names no class stands for itself.
fn is_of_class(byte: u8, letter: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'g' => byte.is_ascii_graphic(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        // Rust's white space lacks the vertical tab.
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member != letter.is_ascii_uppercase()
}
