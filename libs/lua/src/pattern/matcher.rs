//! Matches a pattern of Lua by backtracking (Lua 5.1 Reference Manual, 5.4.1), and counts its steps.

use std::ops::Range;

use super::class::Class;

/// LuaJIT's limits.
const MAX_CAPTURES: usize = 32;
const MAX_DEPTH: usize = 200;
/// Steps between two checks of the limits.
const CHECK_INTERVAL: usize = 2048;

/// The offset behind a match, if there is one.
type Matched = mlua::Result<Option<usize>>;

/// What a pair of parentheses has captured.
#[derive(Clone)]
pub(super) enum Capture {
    Text(Range<usize>),
    /// The offset at `()`.
    Position(usize),
}

#[derive(Clone)]
enum Slot {
    /// The offset at which its text begins.
    Open(usize),
    Closed(Capture),
}

pub(super) struct Matcher<'a> {
    subject: &'a [u8],
    pattern: &'a [u8],
    is_anchored: bool,
    slots: Vec<Slot>,
    depth: usize,
    steps: usize,
    /// It may suspend the script, and fails if that must stop.
    check: &'a dyn Fn() -> mlua::Result<()>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(subject: &'a [u8], pattern: &'a [u8], check: &'a dyn Fn() -> mlua::Result<()>) -> Self {
        Self { subject, pattern, is_anchored: false, slots: vec![], depth: 0, steps: 0, check }
    }

    /// Lets a leading `^` anchor the pattern. In `gmatch` it is a literal.
    pub(super) fn with_anchor(self) -> Self {
        match self.pattern {
            [b'^', pattern @ ..] => Self { pattern, is_anchored: true, ..self },
            _ => self,
        }
    }

    pub(super) fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// Returns the first match that begins at an offset or behind it.
    pub(super) fn search(&mut self, from: usize) -> mlua::Result<Option<Range<usize>>> {
        for start in from..=self.subject.len() {
            self.slots.clear();
            if let Some(end) = self.try_at(start, self.pattern)? {
                return Ok(Some(start..end));
            }
            if self.is_anchored {
                break;
            }
        }
        Ok(None)
    }

    /// Returns a part of the subject.
    pub(super) fn text(&self, range: Range<usize>) -> &'a [u8] {
        self.subject.get(range).unwrap_or_default()
    }

    pub(super) fn capture_count(&self) -> usize {
        self.slots.len()
    }

    /// Returns a capture of the last match. In a pattern without captures, the first one is the `whole` match.
    pub(super) fn capture(&self, index: usize, whole: Range<usize>) -> mlua::Result<Capture> {
        match self.slots.get(index) {
            Some(Slot::Closed(capture)) => Ok(capture.clone()),
            Some(Slot::Open(_)) => Err(mlua::Error::runtime("unfinished capture")),
            None if index == 0 => Ok(Capture::Text(whole)),
            None => Err(mlua::Error::runtime("invalid capture index")),
        }
    }

    pub(super) fn step(&mut self, count: usize) -> mlua::Result<()> {
        self.steps += count;
        if self.steps < CHECK_INTERVAL {
            return Ok(());
        }
        self.steps = 0;
        (self.check)()
    }

    /// Matches the rest of the pattern at an offset. This is the point to which the matcher backtracks.
    fn try_at(&mut self, at: usize, pattern: &'a [u8]) -> Matched {
        if self.depth >= MAX_DEPTH {
            return Err(mlua::Error::runtime("pattern too complex"));
        }
        self.depth += 1;
        let matched = self.match_items(at, pattern);
        self.depth -= 1;
        matched
    }

    fn match_items(&mut self, mut at: usize, mut pattern: &'a [u8]) -> Matched {
        loop {
            self.step(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Slot::Closed(Capture::Position(at)), at, rest),
                [b'(', rest @ ..] => return self.open(Slot::Open(at), at, rest),
                [b')', rest @ ..] => return self.close(at, rest),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(mlua::Error::runtime("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repetition(at, *digit)?, rest),
                _ => {
                    let (class, rest) = Class::parse(pattern).map_err(mlua::Error::runtime)?;
                    let next = self.single(at, class)?;
                    match rest {
                        [b'?', rest @ ..] => match next.map(|next| self.try_at(next, rest)).transpose()?.flatten() {
                            Some(end) => return Ok(Some(end)),
                            None => (Some(at), rest),
                        },
                        [b'*', rest @ ..] => return self.longest(at, class, rest),
                        [b'+', rest @ ..] => return next.map_or(Ok(None), |next| self.longest(next, class, rest)),
                        [b'-', rest @ ..] => return self.shortest(at, class, rest),
                        _ => (next, rest),
                    }
                }
            };
            let Some(end) = end else { return Ok(None) };
            at = end;
            pattern = rest;
        }
    }

    fn single(&mut self, at: usize, class: Class<'_>) -> Matched {
        self.step(class.cost())?;
        Ok(self.subject.get(at).filter(|byte| class.matches(**byte)).map(|_| at + 1))
    }

    fn longest(&mut self, start: usize, class: Class<'_>, rest: &'a [u8]) -> Matched {
        let mut end = start;
        while let Some(next) = self.single(end, class)? {
            end = next;
        }
        for at in (start..=end).rev() {
            if let Some(end) = self.try_at(at, rest)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: Class<'_>, rest: &'a [u8]) -> Matched {
        loop {
            if let Some(end) = self.try_at(at, rest)? {
                return Ok(Some(end));
            }
            let Some(next) = self.single(at, class)? else { return Ok(None) };
            at = next;
        }
    }

    fn open(&mut self, slot: Slot, at: usize, rest: &'a [u8]) -> Matched {
        if self.slots.len() >= MAX_CAPTURES {
            return Err(mlua::Error::runtime("too many captures"));
        }
        self.slots.push(slot);
        let matched = self.try_at(at, rest)?;
        if matched.is_none() {
            self.slots.pop();
        }
        Ok(matched)
    }

    fn close(&mut self, at: usize, rest: &'a [u8]) -> Matched {
        let innermost = self.slots.iter().enumerate().rev().find_map(|(index, slot)| match slot {
            Slot::Open(start) => Some((index, *start)),
            Slot::Closed(_) => None,
        });
        let (index, start) = innermost.ok_or_else(|| mlua::Error::runtime("invalid pattern capture"))?;
        self.set_slot(index, Slot::Closed(Capture::Text(start..at)));
        let matched = self.try_at(at, rest)?;
        if matched.is_none() {
            self.set_slot(index, Slot::Open(start));
        }
        Ok(matched)
    }

    fn set_slot(&mut self, index: usize, slot: Slot) {
        if let Some(own) = self.slots.get_mut(index) {
            *own = slot;
        }
    }

    /// Matches `%bxy`.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Matched {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for (offset, byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.step(1)?;
            if *byte == close {
                depth -= 1;
            } else if *byte == open {
                depth += 1;
            }
            if depth == 0 {
                return Ok(Some(offset + 1));
            }
        }
        Ok(None)
    }

    /// Matches the set behind `%f`, and returns the rest of the pattern too. Beyond both ends of the subject there is a NUL.
    fn frontier(&mut self, at: usize, pattern: &'a [u8]) -> mlua::Result<(Option<usize>, &'a [u8])> {
        if pattern.first() != Some(&b'[') {
            return Err(mlua::Error::runtime("missing '[' after '%f' in pattern"));
        }
        let (set, rest) = Class::parse(pattern).map_err(mlua::Error::runtime)?;
        self.step(set.cost())?;
        let before = at.checked_sub(1).and_then(|before| self.subject.get(before)).copied().unwrap_or(0);
        let behind = self.subject.get(at).copied().unwrap_or(0);
        Ok(((!set.matches(before) && set.matches(behind)).then_some(at), rest))
    }

    /// Matches `%1` to `%9`.
    fn repetition(&mut self, at: usize, digit: u8) -> Matched {
        let slot = digit.checked_sub(b'1').and_then(|index| self.slots.get(usize::from(index)));
        let text = match slot {
            Some(Slot::Closed(Capture::Text(range))) => self.text(range.clone()),
            Some(Slot::Closed(Capture::Position(_))) => return Ok(None),
            _ => return Err(mlua::Error::runtime("invalid capture index")),
        };
        self.step(text.len())?;
        Ok(self.text(at..self.subject.len()).starts_with(text).then_some(at + text.len()))
    }
}
