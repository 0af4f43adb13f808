//! Finds the name that was probably meant.

/// The most characters of a user's text in a message.
const MAX_QUOTED: usize = 80;

/// Returns the known name that differs from `written` only in case, or in a few letters.
pub(crate) fn nearest<'a>(written: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let written: Vec<u8> = letters(written).take(MAX_QUOTED).collect();
    let distances = known.into_iter().map(|name| (distance(&written, name), name));
    distances.filter(|(distance, name)| *distance <= (name.len() / 4).clamp(1, 3)).min().map(|(_, name)| name)
}

/// Returns true if `written` is `name`, or a misspelling of it.
pub(super) fn resembles(written: &str, name: &str) -> bool {
    // Whole documents are searched with this, and the length rules most of their words out.
    written == name || written.len().abs_diff(name.len()) <= 3 && nearest(written, [name]).is_some()
}

/// Returns true if `written` is the field `name` as protobuf spells it: `per_try_timeout` for `perTryTimeout`.
pub(super) fn is_snake_case_of(written: &str, name: &str) -> bool {
    written.contains('_') && letters(written).eq(letters(name))
}

/// Returns the advice for a name that is not among the known ones.
pub(super) fn advice(written: &str, known: &[&str]) -> String {
    match nearest(written, known.iter().copied()) {
        Some(name) => format!("did you mean `{name}`?"),
        None if known.is_empty() => "nothing can be set here".into(),
        None => format!("valid here: {}", known.join(", ")),
    }
}

/// Cuts a user's text to a length that suits a message.
pub(super) fn shorten(text: &str) -> &str {
    text.char_indices().nth(MAX_QUOTED).and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
}

/// The Levenshtein distance, except that the right letters in a wrong order count as one mistake.
fn distance(written: &[u8], name: &str) -> usize {
    let mut row: Vec<usize> = (1..=written.len()).collect();
    for (index, letter) in letters(name).enumerate() {
        let (mut diagonal, mut left) = (index, index + 1);
        for (cell, other) in row.iter_mut().zip(written) {
            left = (diagonal + usize::from(letter != *other)).min(left + 1).min(*cell + 1);
            diagonal = std::mem::replace(cell, left);
        }
    }
    let mut both = [written.to_vec(), letters(name).collect()];
    both.iter_mut().for_each(|letters| letters.sort_unstable());
    let ([a, b], distance) = (both, row.last().copied().unwrap_or(name.len()));
    if a == b { distance.min(1) } else { distance }
}
