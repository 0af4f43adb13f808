//! What resolvers and attackers get from the public name server.

use std::collections::BTreeSet;

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{DNSClass, Name, RecordType},
};
use isthmus_mesh::public_dns::Steering;
use proptest::prelude::*;
use serde_json::json;

use super::*;

/// `www` names east, `api.v1` names the load balancer of west, and `shop` names each of them half of the time.
fn records() -> Records {
    let long = |index: u8| (format!("c{index}"), format!("{}{index}.example.com", "n".repeat(60)));
    let mut clusters: std::collections::BTreeMap<_, _> = (0..6).map(long).collect();
    clusters.extend(["east", "west"].map(|name| (name.to_owned(), format!("{name}.example.com"))));
    let settings = json!({
        "zone": "edge.example.com", "clusters": clusters, "names": {"www": "www.example.com"},
        "addresses": ["192.0.2.1", "192.0.2.2"],
    });
    let names = json!({"www": {}, "api.v1": {"substitute": "west"}, "shop": {"successor": "west"}});
    let steering = json!({"settings": settings, "share": 50, "names": names, "addresses": {"west": ["lb.cloud.test"]}});
    let steering: Steering = serde_json::from_value(steering).unwrap();
    let answers = steering.names.keys().map(|name| {
        let health = (name.as_str() != "api.v1").then(Default::default);
        (name.clone(), steering.answer(&"east".parse().unwrap(), name, health, true).unwrap())
    });
    Records::new(&steering.settings, &answers.collect()).unwrap()
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

fn send(query: &Message, transport: Transport) -> Message {
    Message::from_vec(&respond(&records(), &query.to_vec().unwrap(), transport).0.unwrap()).unwrap()
}

fn ask(name: &str, kind: RecordType) -> Message {
    send(&query(name, kind), Transport::Udp)
}

fn data(response: &Message) -> BTreeSet<String> {
    response.answers.iter().map(|record| record.data.to_string()).collect()
}

#[test]
fn an_answer_is_authoritative_and_keeps_the_letter_case_of_the_question() {
    let response = ask("wWw.EdGe.example.COM.", RecordType::A);
    assert_eq!(data(&response), ["192.0.2.1".into(), "192.0.2.2".into()].into());
    assert!(response.metadata.authoritative && !response.metadata.recursion_available);
    assert_eq!(response.queries[0].name().to_ascii(), "wWw.EdGe.example.COM.");
    assert_eq!(response.answers[0].name.to_ascii(), "wWw.EdGe.example.COM.");
    assert_eq!(response.answers[0].ttl, 20);
}

#[test]
fn only_a_name_that_does_not_exist_gets_nxdomain() {
    let types = [RecordType::AAAA, RecordType::CAA, RecordType::HTTPS, RecordType::NS, RecordType::Unknown(999)];
    let lacking = types.map(|kind| ("www.edge.example.com.", kind, ResponseCode::NoError));
    for (name, kind, code) in lacking.into_iter().chain([
        ("edge.example.com.", RecordType::A, ResponseCode::NoError),
        ("v1.edge.example.com.", RecordType::A, ResponseCode::NoError),
        ("mail.edge.example.com.", RecordType::A, ResponseCode::NXDomain),
        ("a.www.edge.example.com.", RecordType::A, ResponseCode::NXDomain),
        ("*.edge.example.com.", RecordType::A, ResponseCode::NXDomain),
    ]) {
        let response = ask(name, kind);
        assert_eq!(response.metadata.response_code, code, "{name} {kind}");
        assert!(response.metadata.authoritative && response.answers.is_empty(), "{name} {kind}");
        assert_eq!(response.authorities[0].record_type(), RecordType::SOA);
    }
}

#[test]
fn a_load_balancer_with_a_name_is_an_alias_for_all_types() {
    for kind in [RecordType::A, RecordType::AAAA, RecordType::HTTPS, RecordType::CNAME] {
        assert_eq!(data(&ask("api.v1.edge.example.com.", kind)), ["lb.cloud.test.".into()].into());
    }
}

#[test]
fn a_share_divides_the_answers() {
    let records = records();
    let Parsed::Question(question) = parse(&query("shop.edge.example.com.", RecordType::A).to_vec().unwrap()) else {
        panic!("it is a question");
    };
    let mut random = fastrand::Rng::with_seed(1);
    let own = (0..1000).filter(|_| records.respond(&question, &mut random).1 == "own_cluster").count();
    assert!((450..550).contains(&own), "{own}");
    assert!(records.asked().map(|name| name.as_str()).eq(["shop"]));
}

#[test]
fn foreign_names_other_classes_and_transfers_are_refused() {
    let mut chaos = query("www.edge.example.com.", RecordType::A);
    chaos.queries[0].set_query_class(DNSClass::CH);
    for query in [
        query("example.com.", RecordType::A),
        query("hedge.example.com.", RecordType::A),
        query(".", RecordType::NS),
        query("ratings.bookinfo.svc.clusterset.local.", RecordType::A),
        query("edge.example.com.", RecordType::AXFR),
        query("edge.example.com.", RecordType::IXFR),
        chaos,
    ] {
        let response = send(&query, Transport::Tcp);
        assert_eq!(response.metadata.response_code, ResponseCode::Refused, "{query}");
        assert!(!response.metadata.authoritative && response.answers.is_empty() && response.authorities.is_empty());
    }
}

#[test]
fn any_gets_one_record() {
    assert_eq!(ask("www.edge.example.com.", RecordType::ANY).answers.len(), 1);
    assert_eq!(ask("edge.example.com.", RecordType::ANY).answers.len(), 1);
}

#[test]
fn a_large_answer_needs_tcp_whatever_size_the_resolver_accepts() {
    let mut query = query("edge.example.com.", RecordType::NS);
    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    query.set_edns(edns);
    let over_udp = send(&query, Transport::Udp);
    assert!(over_udp.metadata.truncation && over_udp.answers.is_empty() && over_udp.edns.is_some());
    assert_eq!(send(&query, Transport::Tcp).answers.len(), 8);
}

proptest! {
    /// No bytes cause a panic. A source beyond its limit never gets more bytes than it has sent.
    #[test]
    fn no_query_amplifies_beyond_the_limit(
        noise in proptest::collection::vec(any::<u8>(), 0..100),
        changes in proptest::collection::vec((0usize..49, any::<u8>()), 0..4),
    ) {
        let mut valid = query("www.edge.example.com.", RecordType::A);
        valid.set_edns(Edns::new());
        let mut changed = valid.to_vec().unwrap();
        changes.into_iter().for_each(|(at, byte)| changed[at] = byte);
        let records = records();
        for bytes in [noise, changed] {
            let length = |transport| respond(&records, &bytes, transport).0.map_or(0, |response| response.len());
            prop_assert!(length(Transport::LimitedUdp) <= bytes.len());
            prop_assert!(length(Transport::Udp) <= 512);
        }
    }
}
