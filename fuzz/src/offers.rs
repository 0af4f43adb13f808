//! The text of a decline is read alike after it has been passed on in an offer, and its description never panics.

use isthmus_core::request::offer::{Decline, Offer};

use crate::target::Target;

pub(crate) fn target() -> Target {
    let seeds = vec![b"overloaded 0 450".into(), b"failing 100 0 later".into(), b"no_better 0 4294967295".into()];
    Target::new(seeds, |input| {
        let Offer::IfBetterThan(decline) = Offer::parse(input) else { return false };
        assert!(decline.failure_percent <= 100 && !decline.describe().is_empty());
        assert_eq!(Decline::parse(&decline.to_string()), Some(decline));
        true
    })
}
