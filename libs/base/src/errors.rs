//! Formats errors for people, with all their causes or only the innermost one.

use std::{error::Error, iter};

/// Returns the messages of an error and its causes, joined by colons. A cause that is quoted in the message before it
/// is left out.
#[must_use]
pub fn chain(error: &dyn Error) -> String {
    with_causes(error.to_string(), error.source())
}

/// Appends the causes to a message, as [`chain`] does.
#[must_use]
pub fn with_causes(mut text: String, source: Option<&dyn Error>) -> String {
    for cause in source.into_iter().flat_map(causes) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
        }
    }
    text
}

/// Returns the message of the innermost cause, which names what failed.
#[must_use]
pub fn root_cause(error: &dyn Error) -> String {
    causes(error).last().map(ToString::to_string).unwrap_or_default()
}

fn causes<'a>(error: &'a (dyn Error + 'a)) -> impl Iterator<Item = &'a (dyn Error + 'a)> {
    let mut next = Some(error);
    iter::from_fn(move || {
        let error = next?;
        next = error.source().map(|source| source as _);
        Some(error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("no connection")]
    struct Outer(#[source] Quoting);

    #[derive(Debug, thiserror::Error)]
    #[error("cannot dial: {0}")]
    struct Quoting(#[source] std::fmt::Error);

    #[test]
    fn a_chain_has_each_cause_once_and_the_root_cause_is_the_innermost() {
        let error = Outer(Quoting(std::fmt::Error));
        let inner = std::fmt::Error.to_string();
        assert_eq!(chain(&error), format!("no connection: cannot dial: {inner}"));
        assert_eq!(root_cause(&error), inner);
    }
}
