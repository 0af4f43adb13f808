use std::str::FromStr;

use isthmus_mesh::mcs::PortProtocol;

use super::*;

fn table() -> HostTable {
    let host = Host { target: Target::Addresses(vec![[127, 1, 11, 16].into()]), ports: vec![Port::tcp("http", 9080)] };
    let external = [("*.local".to_owned(), vec![[240, 240, 0, 1].into()]), ("own.local".to_owned(), vec![])];
    HostTable::new([("reviews.bookinfo.svc.clusterset.local".to_owned(), host)])
        .with_shared_external(Arc::new(external.into()))
}

#[test]
fn only_the_addresses_of_an_external_host_are_answered() {
    let counts = [RecordType::A, RecordType::AAAA, RecordType::MX].map(|kind| query("a.B.local.", kind).1);
    assert_eq!((counts, query("own.local.", RecordType::A).1), ([1, 0, 99], 99));
}

fn query(name: &str, kind: RecordType) -> (ResponseCode, usize) {
    match answer(Some(&table()), &domains(), &Name::from_str(name).unwrap(), kind) {
        Answer::Response { code, records, .. } => (code, records.len()),
        Answer::OutOfZone => (ResponseCode::Refused, 99),
    }
}

#[test]
fn existing_names_are_answered_and_unknown_ones_get_nxdomain() {
    assert_eq!(query("Reviews.bookinfo.svc.clusterset.local.", RecordType::A), (ResponseCode::NoError, 1));
    assert_eq!(query("reviews.bookinfo.svc.clusterset.local.", RecordType::AAAA), (ResponseCode::NoError, 0));
    assert_eq!(query("reviews.bookinfo.svc.clusterset.local.", RecordType::SRV), (ResponseCode::NoError, 1));
    assert_eq!(query("_http._tcp.reviews.bookinfo.svc.clusterset.local.", RecordType::SRV), (ResponseCode::NoError, 1));
    assert_eq!(
        query("_grpc._tcp.reviews.bookinfo.svc.clusterset.local.", RecordType::SRV),
        (ResponseCode::NXDomain, 0)
    );
    assert_eq!(query("ratings.bookinfo.svc.clusterset.local.", RecordType::A), (ResponseCode::NXDomain, 0));
    assert_eq!(query("bookinfo.svc.clusterset.local.", RecordType::A), (ResponseCode::NoError, 0));
    assert_eq!(query("example.com.", RecordType::A).1, 99);
    assert_eq!(query("xsvc.clusterset.local.", RecordType::A).1, 99);
}

#[test]
fn a_name_of_the_set_with_a_search_domain_behind_it_exists_nowhere() {
    for domain in ["bookinfo.svc.cluster.local.", "corp.example."] {
        let name = Name::from_str(&format!("reviews.bookinfo.svc.clusterset.local.{domain}")).unwrap();
        let response = answer(None, &[CLUSTERSET_DOMAIN], &name, RecordType::A);
        assert!(matches!(response, Answer::Response { code: ResponseCode::NXDomain, .. }), "{response:?}");
    }
}

#[test]
fn cluster_local_names_are_out_of_a_clusterset_only_zone() {
    let name = Name::from_str("reviews.bookinfo.svc.cluster.local.").unwrap();
    assert_eq!(answer(Some(&table()), &[CLUSTERSET_DOMAIN], &name, RecordType::A), Answer::OutOfZone);
    let name = Name::from_str("reviews.bookinfo.svc.clusterset.local.").unwrap();
    assert_ne!(answer(Some(&table()), &[CLUSTERSET_DOMAIN], &name, RecordType::A), Answer::OutOfZone);
}

#[test]
fn before_the_first_sync_the_answer_is_servfail() {
    let name = Name::from_str("a.b.svc.clusterset.local.").unwrap();
    let Answer::Response { code, .. } = answer(None, &domains(), &name, RecordType::A) else { panic!("it is ours") };
    assert_eq!(code, ResponseCode::ServFail);
}

/// A dual-stack service and a headless service, each with a TCP and a UDP port, and ExternalName Services.
struct Shop;

impl Services for Shop {
    fn host(&self, service: &ServiceName, scope: HostScope) -> Option<Host> {
        let addresses = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
        let pod = |name: &str, texts| PodHost { name: name.parse().unwrap(), addresses: addresses(texts) };
        let target = match service.name() {
            "web" => Target::Addresses(addresses(&["242.0.0.1", "fd00::1"])),
            "db" => Target::Pods(vec![pod("db-0.east", &["10.0.0.1", "fd00::2"]), pod("db-0.west", &["10.0.0.1"])]),
            _ => return None,
        };
        let mut ports = vec![Port::tcp("peer", 42), Port { protocol: PortProtocol::Udp, ..Port::tcp("gossip", 42) }];
        let only_east = Some(["east".parse().unwrap()].into());
        ports.push(Port { protocol: PortProtocol::Udp, clusters: only_east, ..Port::tcp("new", 42) });
        (scope == HostScope::ClusterSet).then_some(Host { target, ports })
    }

    fn has_namespace(&self, namespace: &str, _: HostScope) -> bool {
        namespace == "shop"
    }

    fn pod(&self, service: &ServiceName, name: &PodName) -> PodLookup {
        match self.host(service, HostScope::ClusterSet) {
            Some(host) => [(service.clusterset_host(), host)].pod(service, name),
            None => PodLookup::Unknown,
        }
    }

    fn external_name(&self, service: &ServiceName) -> Option<String> {
        let name = match service.name() {
            "alias" => "Web.shop.svc.clusterset.local.",
            "indirect" => "alias.shop.svc.cluster.local",
            "primary" => "db-0.west.db.shop.svc.clusterset.local",
            "dangling" => "gone.shop.svc.clusterset.local",
            "circle" => "circle.shop.svc.cluster.local",
            _ => "example.com",
        };
        Some(name.to_owned())
    }
}

/// Returns the response code, and each record as `TTL DATA`.
fn ask(name: &str, kind: RecordType) -> Option<(ResponseCode, Vec<String>)> {
    let name = Name::from_str(name).unwrap();
    match answer(Some(&HostTable::new(Shop)), &[CLUSTERSET_ZONE], &name, kind) {
        Answer::Response { code, records, .. } => {
            Some((code, records.iter().map(|record| format!("{} {}", record.ttl, record.data)).collect()))
        }
        Answer::OutOfZone => None,
    }
}

fn records(labels: &str, kind: RecordType) -> Vec<String> {
    let (code, records) = ask(&format!("{labels}.shop.svc.clusterset.local."), kind).unwrap();
    assert_eq!(code, ResponseCode::NoError, "{labels}");
    records
}

fn code(labels: &str) -> ResponseCode {
    ask(&format!("{labels}.shop.svc.clusterset.local."), RecordType::A).unwrap().0
}

#[test]
fn a_service_has_an_address_of_each_family_and_one_srv_record_for_each_number() {
    assert_eq!(records("web", RecordType::A), ["5 242.0.0.1"]);
    assert_eq!(records("web", RecordType::AAAA), ["5 fd00::1"]);
    for labels in ["web", "_peer._tcp.web", "_gossip._udp.web"] {
        assert_eq!(records(labels, RecordType::SRV), ["5 0 100 42 web.shop.svc.clusterset.local."]);
    }
    assert_eq!(code("_gossip._tcp.web"), ResponseCode::NXDomain);
}

#[test]
fn a_headless_service_resolves_to_its_pods_and_each_pod_has_a_name() {
    assert_eq!(records("db", RecordType::A), ["1 10.0.0.1"], "both clusters use that address");
    let targets = ["east", "west"].map(|cluster| format!("1 0 100 42 db-0.{cluster}.db.shop.svc.clusterset.local."));
    assert_eq!(records("db", RecordType::SRV), targets);
    assert_eq!(records("_gossip._udp.db", RecordType::SRV), targets);
    assert_eq!(records("_new._udp.db", RecordType::SRV), targets[..1], "only east exports that port");
    assert_eq!(records("DB-0.east.db", RecordType::AAAA), ["1 fd00::2"]);
    assert_eq!(records("db-0.west.db", RecordType::AAAA), [""; 0]);
    assert_eq!(records("_peer._tcp.db-0.west.db", RecordType::SRV), targets[1..]);
    assert_eq!(code("db-1.east.db"), ResponseCode::NXDomain);
    assert_eq!(code("db-0.east.web"), ResponseCode::NXDomain);
}

#[test]
fn a_name_with_names_below_it_exists_so_that_resolvers_go_on_to_those() {
    assert_eq!(["east.db", "_tcp.db", "_udp.web"].map(code), [ResponseCode::NoError; 3]);
    assert_eq!(["north.db", "east.web"].map(code), [ResponseCode::NXDomain; 2]);
    assert_eq!(ask("svc.clusterset.local.", RecordType::A), Some((ResponseCode::NoError, vec![])));
    assert_eq!(ask("clusterset.local.", RecordType::SOA).unwrap().1.len(), 1);
    assert_eq!(ask("dns-version.clusterset.local.", RecordType::TXT).unwrap().1, ["5 1.0.0"]);
}

#[test]
fn pods_that_have_not_arrived_are_a_failure_and_not_a_missing_name() {
    assert_eq!(code("cache-0.east.cache"), ResponseCode::ServFail);
}

#[test]
fn a_missing_name_may_be_cached_for_a_second() {
    let name = Name::from_str("gone.shop.svc.clusterset.local.").unwrap();
    let Answer::Response { authority, .. } = answer(Some(&HostTable::new(Shop)), &domains(), &name, RecordType::A)
    else {
        panic!("it is ours")
    };
    let hickory_proto::rr::RData::SOA(soa) = &authority[0].data else { panic!("{authority:?}") };
    assert_eq!([authority[0].ttl, soa.minimum], [1, 1]);
}

#[test]
fn an_external_name_is_followed_only_into_the_clusterset() {
    let ask = |alias: &str| ask(&format!("{alias}.shop.svc.cluster.local."), RecordType::A);
    let to_web = vec!["5 web.shop.svc.clusterset.local.".to_owned(), "5 242.0.0.1".to_owned()];
    assert_eq!(ask("alias"), Some((ResponseCode::NoError, to_web)));
    assert_eq!(ask("indirect"), ask("alias"));
    assert_eq!(ask("primary").unwrap().1[1], "1 10.0.0.1");
    assert_eq!(ask("dangling").unwrap().0, ResponseCode::NXDomain);
    assert_eq!([ask("outside"), ask("circle")], [None, None]);
}

/// Knows only the virtual address of one pod.
struct OneMember;

const MEMBER: &str = "db-0.west.db.shop.svc.clusterset.local";
const MEMBER_ADDRESS: [u8; 4] = [243, 1, 2, 3];

impl Services for OneMember {
    fn host(&self, _: &ServiceName, _: HostScope) -> Option<Host> {
        None
    }

    fn has_namespace(&self, _: &str, _: HostScope) -> bool {
        false
    }

    fn virtual_pod(&self, _: &ServiceName, name: &PodName) -> PodLookup {
        PodLookup::Found(PodHost { name: name.clone(), addresses: vec![MEMBER_ADDRESS.into()] }, vec![])
    }

    fn host_at(&self, address: IpAddr) -> Option<String> {
        (address == IpAddr::from(MEMBER_ADDRESS)).then(|| MEMBER.to_owned())
    }
}

#[test]
fn a_virtual_address_is_found_by_name_and_its_name_by_the_address() {
    let table = HostTable::new(OneMember);
    let ask = |name: &str, kind| answer(Some(&table), &domains(), &Name::from_str(name).unwrap(), kind);
    let data = |answer: Answer| match answer {
        Answer::Response { records, .. } => records[0].data.to_string(),
        Answer::OutOfZone => panic!("it belongs to the mesh"),
    };
    assert_eq!(data(ask(&format!("virtual.{MEMBER}."), RecordType::A)), "243.1.2.3");
    assert_eq!(data(ask("3.2.1.243.in-addr.arpa.", RecordType::PTR)), format!("{MEMBER}."));
    let unassigned = ask("4.2.1.243.in-addr.arpa.", RecordType::PTR);
    assert!(matches!(unassigned, Answer::Response { code: ResponseCode::NXDomain, .. }));
    assert_eq!(ask("3.2.1.10.in-addr.arpa.", RecordType::PTR), Answer::OutOfZone);
    assert_eq!(ask("243.in-addr.arpa.", RecordType::PTR), Answer::OutOfZone);
}
