//! Writes values into a line. Clients choose many of them, so none can end its field or its line.

use std::{fmt::Write as _, time::Duration};

use time::OffsetDateTime;

use crate::{escape::is_special, telemetry::attribute::Value};

/// Writes a value. `text` writes it if it is a text. Durations are in milliseconds.
pub(super) fn value(out: &mut String, value: &Value<'_>, text: impl Fn(&mut String, &str)) {
    match value {
        Value::Text(value) => text(out, value),
        Value::Number(number) => out.push_str(itoa::Buffer::new().format(*number)),
        Value::Bool(truth) => out.push_str(if *truth { "true" } else { "false" }),
        Value::Duration(time) => out.push_str(itoa::Buffer::new().format(time.as_millis() as u64)),
        Value::Time(time) => timestamp(out, *time),
    }
}

fn is_plain(text: &str) -> bool {
    // Without an early exit, the compiler checks many bytes at once.
    !text.bytes().fold(false, |found, byte| found | !(b' '..=b'~').contains(&byte) | (byte == b'"') | (byte == b'\\'))
}

/// Writes a text with `_` for each quote and control character.
pub(super) fn sanitized(out: &mut String, text: &str) {
    if is_plain(text) {
        return out.push_str(text);
    }
    out.extend(text.chars().map(|letter| if letter == '"' || is_special(letter) { '_' } else { letter }));
}

/// Writes the inside of a JSON string (RFC 8259, 7).
pub(super) fn json_escaped(out: &mut String, text: &str) {
    if is_plain(text) {
        return out.push_str(text);
    }
    for letter in text.chars() {
        match letter {
            '"' | '\\' => out.extend(['\\', letter]),
            _ if is_special(letter) => write!(out, "\\u{:04x}", u32::from(letter)).unwrap_or_default(),
            _ => out.push(letter),
        }
    }
}

/// Writes a time since the Unix epoch by RFC 3339, in UTC with milliseconds.
pub fn timestamp(out: &mut String, time: Duration) {
    let seconds = time.as_secs().try_into().unwrap_or_default();
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.to_hms());
    let digit = |number: u32| char::from(b'0' + (number % 10) as u8);
    out.push_str(itoa::Buffer::new().format(year));
    for (separator, number) in [('-', month.into()), ('-', day), ('T', hour), (':', minute), (':', second)] {
        out.extend([separator, digit(u32::from(number) / 10), digit(number.into())]);
    }
    let milliseconds = time.subsec_millis();
    out.extend(['.', digit(milliseconds / 100), digit(milliseconds / 10), digit(milliseconds), 'Z']);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_outside_of_ascii_do_not_reach_a_log() {
        let mut out = String::new();
        sanitized(&mut out, "é\u{9b}\u{2028}\u{202e}");
        json_escaped(&mut out, "é\u{9b}\u{2028}");
        assert_eq!(out, r"é___é\u009b\u2028");
    }
}
