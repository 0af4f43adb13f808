//! The bytes of a stream that its reader has not taken yet.
//!
//! They are copied into blocks. The chunks that a transport returns are parts of large receive buffers, and keeping a
//! small one would keep its whole buffer.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf, BytesMut};

use super::budget::{Budget, Reservation};

/// The size of a block. Whole blocks count against the budget.
const BLOCK_SIZE: usize = 16 * 1024;

/// A queue of bytes within a [`Budget`].
#[derive(Debug)]
pub struct Backlog<'a> {
    blocks: VecDeque<BytesMut>,
    length: usize,
    reservation: Reservation<'a>,
}

impl<'a> Backlog<'a> {
    /// Creates an empty backlog. Its stream counts as waiting until it is dropped.
    #[must_use]
    pub fn new(budget: &'a Budget) -> Self {
        Self { blocks: VecDeque::new(), length: 0, reservation: Reservation::new(budget) }
    }

    /// Appends bytes.
    pub fn push(&mut self, mut bytes: &[u8]) {
        self.length += bytes.len();
        while !bytes.is_empty() {
            match self.blocks.back_mut().filter(|block| block.len() < block.capacity()) {
                Some(block) => {
                    let (part, rest) = bytes.split_at(bytes.len().min(block.capacity() - block.len()));
                    block.extend_from_slice(part);
                    bytes = rest;
                }
                None => {
                    self.blocks.push_back(BytesMut::with_capacity(BLOCK_SIZE));
                    self.reservation.grow(BLOCK_SIZE);
                }
            }
        }
    }
}

impl Buf for Backlog<'_> {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.blocks.front().map_or(&[], |block| block)
    }

    fn chunks_vectored<'b>(&'b self, slices: &mut [IoSlice<'b>]) -> usize {
        slices.iter_mut().zip(&self.blocks).map(|(slice, block)| *slice = IoSlice::new(block)).count()
    }

    fn advance(&mut self, mut count: usize) {
        while let Some(block) = self.blocks.front_mut().filter(|_| count > 0) {
            let taken = count.min(block.len());
            block.advance(taken);
            count -= taken;
            self.length -= taken;
            if block.is_empty() {
                self.blocks.pop_front();
                self.reservation.shrink(BLOCK_SIZE);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn bytes_leave_in_order_and_return_their_memory(steps in proptest::collection::vec((0usize..40_000, 0usize..40_000), 1..12)) {
            let budget = Budget::new(usize::MAX);
            let mut backlog = Backlog::new(&budget);
            let mut pushed = Vec::new();
            let mut taken = Vec::new();
            for (push, take) in steps {
                let bytes: Vec<u8> = (pushed.len()..pushed.len() + push).map(|index| (index % 251) as u8).collect();
                backlog.push(&bytes);
                pushed.extend(bytes);
                taken.extend(backlog.copy_to_bytes(take.min(backlog.remaining())));
                let used = budget.pressure().used;
                proptest::prop_assert!((backlog.remaining()..backlog.remaining() + 2 * BLOCK_SIZE).contains(&used));
            }
            taken.extend(backlog.copy_to_bytes(backlog.remaining()));
            proptest::prop_assert!(taken == pushed && budget.pressure().used == 0);
        }
    }
}
