//! Positions in a membership history, and the comparison of two histories.
//!
//! [Pruning](super::pruning) replaces each run of expired tokens with one *gap*, which says how many changes it stands for.
//! So a change keeps its position for good, and members that have pruned at different times still mean the same by it.

use isthmus_wire::federation::SignedMembershipChange;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{Blob, Command};

/// A gap has no signature, so it is shorter than any signed change.
const MAX_GAP_BYTES: usize = 64;

/// The content of a gap. It is part of a history, but never a valid log entry. Since release 0.6.0.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Gap {
    gap: usize,
}

impl Command {
    fn new_gap(changes: usize) -> Self {
        let content = serde_json::to_vec(&Gap { gap: changes }).unwrap_or_default();
        let envelope = SignedMembershipChange { content, ..SignedMembershipChange::default() };
        Self::ChangeMembership { change: Blob(envelope.encode_to_vec()) }
    }

    /// Returns the number of changes that this entry stands for, if it is a gap.
    pub(super) fn gap(&self) -> Option<usize> {
        let Self::ChangeMembership { change } = self else { return None };
        let bytes = Some(change.0.as_slice()).filter(|bytes| bytes.len() <= MAX_GAP_BYTES)?;
        let Gap { gap } = serde_json::from_slice(&SignedMembershipChange::decode(bytes).ok()?.content).ok()?;
        (gap > 0).then_some(gap)
    }

    fn width(&self) -> usize {
        self.gap().unwrap_or(1)
    }
}

/// Appends a gap. It joins a gap before it, so that equal histories have equal entries.
pub(super) fn push_gap(history: &mut Vec<Command>, changes: usize) {
    let earlier = history.pop_if(|last| last.gap().is_some()).map_or(0, |last| last.width());
    history.push(Command::new_gap(earlier.saturating_add(changes)));
}

/// Returns the number of changes, including those in gaps.
pub(crate) fn length(history: &[Command]) -> usize {
    history.iter().map(Command::width).fold(0, usize::saturating_add)
}

/// Returns each entry with its position.
pub(crate) fn positioned(history: &[Command]) -> impl Iterator<Item = (usize, &Command)> {
    history.iter().scan(0, |next: &mut usize, command| {
        let position = *next;
        *next = next.saturating_add(command.width());
        Some((position, command))
    })
}

/// Returns the entries that begin at `position` or later.
pub(crate) fn after(history: &[Command], position: usize) -> impl Iterator<Item = &Command> {
    positioned(history).filter(move |(at, _)| *at >= position).map(|(_, command)| command)
}

/// Returns the changes before `position`, and those from there on. A gap across that position is divided.
pub(super) fn split(history: &[Command], position: usize) -> (Vec<Command>, Vec<Command>) {
    let mut head = vec![];
    let mut tail = vec![];
    for (at, command) in positioned(history) {
        let before = position.saturating_sub(at);
        if before == 0 {
            tail.push(command.clone());
        } else if before >= command.width() {
            head.push(command.clone());
        } else {
            push_gap(&mut head, before);
            push_gap(&mut tail, command.width() - before);
        }
    }
    (head, tail)
}

/// Returns the first position at which two histories differ, as far as both go. Changes before `from` count as equal.
///
/// A gap equals only a change that the last pruning in its own history was allowed to remove. A leader could otherwise hide
/// a valid token in a gap, and write it to the log again with a new count of its uses.
pub(super) fn first_difference(one: &[Command], other: &[Command], from: usize) -> Option<usize> {
    let mut sides = [one, other].map(|history| Side { entries: positioned(history).peekable(), history, limit: None });
    let [left, right] = &mut sides;
    while let Some(((left_at, left_entry), (right_at, right_entry))) =
        left.entries.peek().copied().zip(right.entries.peek().copied())
    {
        let position = left_at.max(right_at);
        let is_equal = position < from
            || match (left_entry.gap(), right_entry.gap()) {
                (None, None) => left_entry == right_entry,
                (Some(_), None) => right_entry.is_removable(left.expired_before()),
                (None, Some(_)) => left_entry.is_removable(right.expired_before()),
                (Some(_), Some(_)) => true,
            };
        if !is_equal {
            return Some(position);
        }
        let left_end = left_at.saturating_add(left_entry.width());
        let right_end = right_at.saturating_add(right_entry.width());
        left.entries.next_if(|_| left_end <= right_end);
        right.entries.next_if(|_| right_end <= left_end);
    }
    None
}

/// Returns the number of changes with which both histories begin.
pub(super) fn common_length(one: &[Command], other: &[Command]) -> usize {
    first_difference(one, other, 0).unwrap_or_else(|| length(one).min(length(other)))
}

/// Returns the time of the last pruning in a history, or 0.
pub(super) fn expired_before(history: &[Command]) -> u64 {
    history.iter().rev().find_map(Command::pruning).map_or(0, |(_, pruning)| pruning.expired_before)
}

/// One of two histories that are compared.
struct Side<'a, Entries: Iterator> {
    history: &'a [Command],
    entries: std::iter::Peekable<Entries>,
    /// The result of [`expired_before`], once a gap has needed it.
    limit: Option<u64>,
}

impl<Entries: Iterator> Side<'_, Entries> {
    fn expired_before(&mut self) -> u64 {
        *self.limit.get_or_insert_with(|| expired_before(self.history))
    }
}
