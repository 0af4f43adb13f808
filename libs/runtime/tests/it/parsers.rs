//! The DNS zone accepts any name: it answers or forwards, and never panics.

use std::str::FromStr;

use hickory_proto::rr::{Name, RecordType};
use isthmus_runtime::dns::{Host, HostTable, zone};
use proptest::prelude::*;

fn table() -> HostTable {
    HostTable::new([("reviews.bookinfo.svc.clusterset.local".to_owned(), Host::default())])
}

proptest! {
    #[test]
    fn any_name_is_answered_by_the_zone_or_forwarded(labels in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 1..20), 0..6), in_zone: bool, kind: u16) {
        let mut name = Name::from_labels(labels.iter().map(Vec::as_slice)).unwrap();
        if in_zone {
            name = name.append_domain(&Name::from_str("svc.clusterset.local.").unwrap()).unwrap();
        }
        let answer = zone::answer(Some(&table()), &zone::domains(), &name, RecordType::from(kind));
        prop_assert!(!in_zone || answer != zone::Answer::OutOfZone, "{name} belongs to the zone");
    }
}
