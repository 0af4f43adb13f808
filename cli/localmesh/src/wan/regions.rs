//! Round trip times between regions, as measured in public clouds: about 30 ms between neighbours, 80 ms and more
//! across an ocean.

use std::time::Duration;

/// The regions of the demo, in the order of [`ROUND_TRIPS_MS`].
const REGIONS: [&str; 9] =
    ["us-east", "us-west", "eu-west", "eu-north", "ap-south", "ap-east", "sa-east", "af-south", "me-central"];
/// Lower triangle of the matrix: each row lists the times to the previous regions.
const ROUND_TRIPS_MS: [&[u64]; 9] = [
    &[],
    &[30],
    &[80, 140],
    &[110, 160, 35],
    &[190, 220, 120, 145],
    &[200, 150, 200, 180, 90],
    &[115, 170, 185, 210, 300, 310],
    &[225, 280, 150, 175, 240, 290, 330],
    &[165, 210, 90, 110, 40, 130, 255, 195],
];
/// To regions that are not listed, such as that of a witness.
const DEFAULT_ROUND_TRIP: Duration = Duration::from_millis(50);

/// Round trip time between two regions; zero within one.
#[must_use]
pub fn round_trip(first: &str, second: &str) -> Duration {
    let position = |name: &str| REGIONS.iter().position(|region| *region == name);
    match (position(first), position(second)) {
        _ if first == second => Duration::ZERO,
        (Some(a), Some(b)) => {
            let known = ROUND_TRIPS_MS.get(a.max(b)).and_then(|row| row.get(a.min(b)));
            known.map_or(DEFAULT_ROUND_TRIP, |ms| Duration::from_millis(*ms))
        }
        _ => DEFAULT_ROUND_TRIP,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::bookinfo;

    #[test]
    fn round_trips_are_known_and_symmetric_for_all_regions() {
        let ms = |first, second| round_trip(first, second).as_millis();
        assert_eq!([ms("us-east", "us-west"), ms("eu-west", "us-east"), ms("us-west", "eu-west")], [30, 80, 140]);
        let plan = bookinfo::plan(bookinfo::MAX_CLUSTERS, 1).unwrap();
        for (position, first) in REGIONS.iter().enumerate() {
            assert_eq!(plan.clusters[position].region, *first);
            assert_eq!(ROUND_TRIPS_MS[position].len(), position);
            assert!(REGIONS.iter().all(|second| round_trip(first, second) == round_trip(second, first)));
        }
        assert_eq!((ms("us-east", "us-east"), ms("us-east", "witness")), (0, 50));
    }
}
