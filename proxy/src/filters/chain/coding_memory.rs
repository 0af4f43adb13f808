//! The memory that a worker may spend on compression and decompression. Slow peers keep their share for long.

use std::{cell::Cell, thread::LocalKey};

use isthmus_http::memory::{self, Charge};

const ENCODERS_KIB: usize = 64 << 10;
const DECODERS_KIB: usize = 128 << 10;
/// A sender chooses the size of its decoder. Larger ones than this leave a quarter of the budget to the others.
const SMALL_DECODER_KIB: usize = 1 << 10;

thread_local! {
    static OF_ENCODERS: Cell<usize> = const { Cell::new(0) };
    // A message fails without a decoder, but not without an encoder. So encoders must not take this budget.
    static OF_DECODERS: Cell<usize> = const { Cell::new(0) };
}

/// The memory of an encoder or a decoder.
pub(super) enum Reservation {
    /// A part of a budget of the worker.
    Worker { reserved: &'static LocalKey<Cell<usize>>, kib: usize },
    /// In the node proxy, a part of the memory of the pod.
    Pod { _charge: Charge },
}

impl Reservation {
    pub(super) fn for_encoder(kib: usize) -> Option<Self> {
        if memory::is_tight() { None } else { Self::new(&OF_ENCODERS, ENCODERS_KIB, kib) }
    }

    pub(super) fn for_decoder(kib: usize) -> Option<Self> {
        let budget = if kib <= SMALL_DECODER_KIB { DECODERS_KIB } else { DECODERS_KIB / 4 * 3 };
        if memory::is_spent() { None } else { Self::new(&OF_DECODERS, budget, kib) }
    }

    fn new(reserved: &'static LocalKey<Cell<usize>>, budget: usize, kib: usize) -> Option<Self> {
        if memory::current_id().is_some() {
            return Some(Self::Pod { _charge: Charge::new(kib << 10) });
        }
        let total = reserved.get() + kib;
        (total <= budget).then(|| {
            reserved.set(total);
            Self::Worker { reserved, kib }
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Self::Worker { reserved, kib } = *self {
            reserved.set(reserved.get().saturating_sub(kib));
        }
    }
}

/// Returns true if further decoders should be avoided.
pub(super) fn is_short_for_decoders() -> bool {
    OF_DECODERS.get() > DECODERS_KIB / 2 || memory::is_tight()
}
