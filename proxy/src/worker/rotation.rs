//! Spreads choices evenly over equal candidates.
//!
//! Round robin falls into step with its callers: if a client keeps only every second connection, all that it keeps pass
//! one of two gateways. Steps by the golden ratio have no period, and unlike chance they spread a few choices well too.

use std::sync::atomic::{AtomicU32, Ordering};

/// A full turn of 2³², divided by the golden ratio.
const STEP: u32 = 0x9E37_79B9;

/// A position on a circle, of which each candidate has an equal arc.
#[derive(Default)]
pub(super) struct Rotation(AtomicU32);

impl Rotation {
    pub(super) fn choose<'a, T>(&self, candidates: &'a [T]) -> Option<&'a T> {
        let position = u64::from(self.0.fetch_add(STEP, Ordering::Relaxed));
        let index = (position * candidates.len() as u64) >> u32::BITS;
        candidates.get(usize::try_from(index).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_nth_choice_is_spread_evenly_too() {
        for count in 1..=6 {
            for nth in 1..=6 {
                let rotation = Rotation::default();
                let candidates: Vec<usize> = (0..count).collect();
                let choices: Vec<_> = (0..20 * count * nth).map(|_| rotation.choose(&candidates).unwrap()).collect();
                for candidate in &candidates {
                    let kept = choices.iter().step_by(nth).filter(|choice| **choice == candidate).count();
                    assert!(kept.abs_diff(20) <= 4, "one of {count} gets {kept} of the choices 0, {nth}, …");
                }
            }
        }
        assert_eq!(Rotation::default().choose::<u8>(&[]), None);
    }
}
