//! Chooses the published statements that go into the next log entry.

mod pending;

use isthmus_wire::federation::SignedStatement;
use prost::Message;

pub use self::pending::Pending;
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::batch::{MIN_CHANGES, changes_due};
use crate::config::MAX_PART_SIZE;

/// The largest number of statements in one log entry.
const MAX_STATEMENTS: usize = 512;

/// Returns the first of the waiting statements, as many as fit into one log entry that is sent in one call.
#[must_use]
pub fn next<'a>(waiting: impl IntoIterator<Item = &'a SignedStatement>) -> Vec<SignedStatement> {
    let mut size = 0;
    let fits = |(count, statement): &(usize, &SignedStatement)| {
        size += statement.encoded_len();
        *count == 0 || size <= MAX_PART_SIZE
    };
    waiting
        .into_iter()
        .take(MAX_STATEMENTS)
        .enumerate()
        .take_while(fits)
        .map(|(_, statement)| statement.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_by_number_and_size_and_is_never_empty() {
        let lengths = |size: usize, count: usize| {
            let statement = SignedStatement { content: vec![0; size], ..SignedStatement::default() };
            next(&vec![statement; count]).len()
        };
        assert_eq!(
            [lengths(10, 3), lengths(10, 2000), lengths(MAX_PART_SIZE, 2), lengths(1, 0)],
            [3, MAX_STATEMENTS, 1, 0]
        );
        assert_eq!(lengths(MAX_PART_SIZE / 4, 9), 3, "a statement is a little larger than its content");
    }
}
