//! Compares two versions of a text at the speed of memory.

/// The bytes that are compared at once.
const BLOCK: usize = 64;

/// Returns the lengths of a beginning and of an end that both texts have, which do not overlap in either. They end at
/// characters, and may be up to a block shorter than they could be.
#[must_use]
pub fn common_ends(old: &str, new: &str) -> (usize, usize) {
    let same = |(one, other): &(&[u8; BLOCK], &[u8; BLOCK])| one == other;
    let [old_blocks, new_blocks] = [old, new].map(|text| text.as_bytes().as_chunks().0.iter());
    let start = old.floor_char_boundary(BLOCK * old_blocks.zip(new_blocks).take_while(same).count());
    let start = new.floor_char_boundary(start);
    let [old_blocks, new_blocks] =
        [old, new].map(|text| text.as_bytes().get(start..).unwrap_or_default().as_rchunks().1.iter().rev());
    let end = BLOCK * old_blocks.zip(new_blocks).take_while(same).count();
    (start, new.len() - new.ceil_char_boundary(new.len() - end))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_ends_and_the_new_middle_give_the_new_text(parts in ["[aé€]{0,200}", "[aè]{0,3}", "[aé]{0,3}", "[aé€]{0,200}"]) {
            let [before, removed, added, after] = parts;
            let (old, new) = (format!("{before}{removed}{after}"), format!("{before}{added}{after}"));
            let (start, end) = common_ends(&old, &new);
            let middle = &new[start..new.len() - end];
            prop_assert!(start + end <= old.len() && middle.len() <= added.len() + 2 * (BLOCK + 3));
            prop_assert_eq!([&old[..start], middle, &old[old.len() - end..]].concat(), new.as_str());
        }
    }
}
