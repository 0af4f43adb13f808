//! Divides a limit among namespaces by max-min fairness, so that the namespace which exceeds the limit is the one that
//! loses items. Of `n` namespaces, none loses an item while it uses at most `limit / n`. What one namespace leaves unused
//! goes to the others.
//!
//! Callers list their items in the order of importance, which then decides within each namespace.

use std::collections::BTreeMap;

/// Says for each item, which is given by its namespace and its size, whether it fits into the limit.
pub fn admit<'a>(items: impl IntoIterator<Item = (&'a str, usize)>, limit: usize) -> Vec<bool> {
    let items: Vec<_> = items.into_iter().collect();
    let sizes = || items.iter().map(|(_, size)| *size);
    if sizes().fold(0, usize::saturating_add) <= limit {
        return vec![true; items.len()];
    }
    let mut by_turn: Vec<_> = turns(items.iter().copied()).into_iter().zip(sizes().enumerate()).collect();
    by_turn.sort_unstable();
    let mut room = limit;
    let mut admitted = vec![false; items.len()];
    for (_, (position, size)) in by_turn {
        if let Some(rest) = room.checked_sub(size)
            && let Some(is_admitted) = admitted.get_mut(position)
        {
            room = rest;
            *is_admitted = true;
        }
    }
    admitted
}

/// Lets the namespaces take turns, so that a list can be cut off at any length.
pub fn interleave<T>(items: &mut Vec<T>, namespace: impl Fn(&T) -> &str) {
    let turns = turns(items.iter().map(|item| (namespace(item), 1)));
    let mut by_turn: Vec<_> = turns.into_iter().zip(items.drain(..)).collect();
    by_turn.sort_by_key(|(turn, _)| *turn);
    items.extend(by_turn.into_iter().map(|(_, item)| item));
}

/// Returns the namespace in `shop/orders`, or in an origin such as `VirtualService shop/orders http[0]`.
#[must_use]
pub fn namespace_in(text: &str) -> &str {
    let before_name = text.split_once('/').map_or("", |(before, _)| before);
    before_name.rsplit_once(' ').map_or(before_name, |(_, namespace)| namespace)
}

/// Returns for each item how much its namespace uses up to and including that item.
fn turns<'a>(items: impl Iterator<Item = (&'a str, usize)>) -> Vec<usize> {
    let mut used = BTreeMap::<&str, usize>::new();
    let turn = |(namespace, size)| {
        let total = used.entry(namespace).or_default();
        *total = total.saturating_add(size);
        *total
    };
    items.map(turn).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_namespace_gets_the_room_that_the_others_leave() {
        let items = [("blogs", 4), ("blogs", 4), ("blogs", 4), ("shop", 2)];
        assert_eq!(admit(items, 10), [true, true, false, true]);
    }

    #[test]
    fn namespaces_take_turns_and_keep_their_own_order() {
        let mut origins = vec!["blogs/b", "blogs/a", "HTTPRoute blogs/c /path", "VirtualService shop/www http[0]"];
        interleave(&mut origins, |origin| namespace_in(origin));
        assert_eq!(origins, ["blogs/b", "VirtualService shop/www http[0]", "blogs/a", "HTTPRoute blogs/c /path"]);
    }

    proptest! {
        #[test]
        fn the_limit_holds_and_no_namespace_loses_its_share(
            items in prop::collection::vec((prop::sample::select(vec!["a", "b", "c"]), 0..40_usize), 0..30),
            limit in 0..400_usize,
        ) {
            let admitted = admit(items.iter().copied(), limit);
            let mut total = 0;
            for (&(namespace, size), is_admitted) in items.iter().zip(admitted) {
                let wanted: usize = items.iter().filter(|(other, _)| *other == namespace).map(|(_, size)| size).sum();
                prop_assert!(is_admitted || wanted > limit / 3);
                total += if is_admitted { size } else { 0 };
            }
            prop_assert!(total <= limit);
        }
    }
}
