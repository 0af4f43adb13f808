//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use hickory_proto::rr::RecordType;
use isthmus_runtime::dns::zone::{Answer, DOMAINS, Host, HostTable, answer};

#[test]
fn a_table_answers_for_its_external_hosts_beside_the_default_domains() {
    assert_eq!(DOMAINS, ["svc.clusterset.local", "svc.cluster.local"]);
    let services: [(String, Host); 0] = [];
    let table = HostTable::new(services).with_external([("db.example".to_owned(), vec![[240, 240, 0, 1].into()])]);
    let ask = |name: &str| answer(Some(&table), &DOMAINS, &name.parse().unwrap(), RecordType::A);
    assert!(matches!(ask("db.example."), Answer::Response { records, .. } if records.len() == 1));
    assert!(matches!(ask("other.example."), Answer::OutOfZone));
}
