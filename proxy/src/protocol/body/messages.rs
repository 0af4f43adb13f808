//! Counts the messages of a gRPC call while they pass, so that a stream shows in the metrics long before it ends.

use std::cell::{Cell, OnceCell};

use crate::telemetry::Counter;

/// Bytes before each message: a flag, then the length (gRPC over HTTP/2, "Length-Prefixed-Message").
const PREFIX: u8 = 5;

/// The messages in one direction.
#[derive(Default)]
pub(crate) struct Messages {
    framing: Cell<Framing>,
    /// The labels, and so the counter, are known only once the response begins.
    counter: OnceCell<Counter>,
    before_counter: Cell<u64>,
}

impl Messages {
    pub(crate) fn read(&self, data: &[u8]) {
        let mut framing = self.framing.get();
        let count = framing.read(data);
        self.framing.set(framing);
        match self.counter.get() {
            Some(counter) => counter.add(count),
            None => self.before_counter.set(self.before_counter.get() + count),
        }
    }

    pub(crate) fn count_in(&self, counter: Counter) {
        self.counter.get_or_init(|| counter).add(self.before_counter.take());
    }
}

/// The place in the current message.
#[derive(Clone, Copy, Default)]
pub(crate) struct Framing {
    /// Bytes of the prefix that were read.
    prefix: u8,
    /// The length as far as it was read. After the prefix, the bytes that are left.
    length: u32,
}

impl Framing {
    /// Returns the number of messages whose prefix ends in these bytes.
    fn read(&mut self, mut data: &[u8]) -> u64 {
        let mut count = 0;
        while let Some((first, rest)) = data.split_first() {
            if self.prefix < PREFIX {
                // The four bytes of the length shift the flag out.
                *self = Self { prefix: self.prefix + 1, length: self.length << 8 | u32::from(*first) };
                count += u64::from(self.prefix == PREFIX);
                data = rest;
            } else if let Some(rest) = data.get(self.length as usize..) {
                (*self, data) = (Self::default(), rest);
            } else {
                self.length -= data.len() as u32;
                break;
            }
        }
        count
    }

    /// Reads these bytes, and returns how many of them reach up to the end of the last message that ends in them.
    pub(crate) fn read_whole(&mut self, data: &[u8]) -> usize {
        let mut position = 0;
        let mut whole = 0;
        while position < data.len() {
            let missing = if self.prefix < PREFIX { usize::from(PREFIX - self.prefix) } else { self.length as usize };
            let end = data.len().min(position.saturating_add(missing));
            self.read(data.get(position..end).unwrap_or_default());
            position = end;
            if self.length == 0 && matches!(self.prefix, 0 | PREFIX) {
                *self = Self::default();
                whole = position;
            }
        }
        whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_however_their_bytes_are_split() {
        let message = |length: u32| [&[1][..], &length.to_be_bytes(), &vec![0; length as usize]].concat();
        let stream = [message(0), message(300), message(0), message(1), vec![0xff; 40]].concat();
        for size in 1..=stream.len() {
            let mut framing = Framing::default();
            assert_eq!(stream.chunks(size).map(|data| framing.read(data)).sum::<u64>(), 5, "in pieces of {size}");
        }
    }
}
