//! The text of a decline is read alike after it has been passed on in an offer, and its description never panics.

use isthmus_mesh::request::offer::Offer;

use crate::target::Target;

pub(crate) fn target() -> Target {
    let seeds =
        vec![b"25 overloaded 0 450".into(), b"0 failing 100 0 later".into(), b"6400 no_better 0 4294967295".into()];
    Target::new(seeds, |input| {
        let offer = Offer::parse(input);
        let Some(decline) = offer.first_choice else { return false };
        assert!(decline.failure_percent <= 100 && !decline.describe().is_empty());
        assert_eq!(Offer::parse(offer.text().as_bytes()), offer);
        true
    })
}
