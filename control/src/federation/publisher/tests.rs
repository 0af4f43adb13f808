//! Tests of the publisher.

use std::time::Duration;

use isthmus_mesh::{
    failover_policy::PublishedPolicy,
    mcs::{ExportedPod, MAX_PODS},
    statement::{ClusterInfo, Consumers, Export, ImportRules, StateCount, Summary, lww_map::LwwMap, operation::Action},
};
use isthmus_wire::signing::{verify_extension, verify_statement};

use super::*;

fn publisher(saved_epoch: u64) -> Publisher {
    let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
    let mut publisher = Publisher::new("mesh.test".parse().unwrap(), "east".parse().unwrap(), key, saved_epoch);
    publisher.activate();
    publisher
}

fn cluster_info(region: &str) -> Content {
    Content::ClusterInfo(ClusterInfo { region: region.into(), ..ClusterInfo::default() })
}

fn contents(all: impl IntoIterator<Item = Content>) -> Arc<Contents> {
    Arc::new(all.into_iter().map(|content| (content.key(), Arc::new(content))).collect())
}

fn outbox(publisher: &Publisher) -> Vec<SignedStatement> {
    publisher.outbox_after(0).cloned().collect()
}

fn keys(statements: &[SignedStatement]) -> Vec<&str> {
    statements.iter().map(|statement| statement.key.as_str()).collect()
}

fn accepted(statement: &SignedStatement) -> PublishResponse {
    let outcome = Some(Outcome::Accepted(true));
    let key = statement.key.clone();
    PublishResponse { key, epoch: statement.epoch, number: statement.number, outcome, keeps_extensions: true }
}

#[test]
fn an_operation_is_listed_with_its_version_once_the_member_accepted_it() {
    let action = Action::Drain { cluster: "east".parse().unwrap(), over: Duration::ZERO };
    let (author, reason, elapsed, ended) = Default::default();
    let duration = Duration::from_secs(60);
    let mut operation = Operation {
        name: action.operation_name(),
        action,
        duration,
        author,
        reason,
        created_ms: 1,
        elapsed,
        ended,
        close_connections: false,
    };
    let mut publisher = publisher(6);
    publisher.publish(contents([cluster_info("r"), Content::Operation(operation.clone())]));
    assert_eq!(publisher.published_operations(), []);
    outbox(&publisher).iter().for_each(|statement| assert!(!publisher.on_response(&accepted(statement))));
    assert_eq!(publisher.published_operations(), [(operation.clone(), Version { epoch: 7, number: 3 })]);
    operation.elapsed = Duration::from_secs(10);
    publisher.publish(contents([cluster_info("r"), Content::Operation(operation.clone())]));
    assert_eq!(publisher.published_operations(), [], "its new version is not acknowledged yet");
    let rejection =
        PublishResponse { outcome: Some(Outcome::Refused("no".into())), ..accepted(&outbox(&publisher)[0]) };
    publisher.on_response(&rejection);
    assert_eq!(publisher.published_operations(), []);
}

#[test]
fn an_epoch_starts_with_all_keys_and_then_only_changes_are_published() {
    let mut publisher = publisher(6);
    assert!(publisher.publish(contents([cluster_info("r"), Content::ImportRules(ImportRules::default())])));
    let first = outbox(&publisher);
    assert_eq!(keys(&first), ["epoch", "card", "import-rules"]);
    assert!(
        first
            .iter()
            .all(|statement| statement.epoch == 7 && verify_statement(statement, &publisher.key.public()).is_ok())
    );
    first.iter().for_each(|statement| assert!(!publisher.on_response(&accepted(statement))));
    assert_eq!(publisher.pending_count(), 0);
    assert!(!publisher.publish(contents([cluster_info("r"), Content::ImportRules(ImportRules::default())])));
    assert!(publisher.publish(contents([cluster_info("s")])));
    assert_eq!(keys(&outbox(&publisher)), ["card", "import-rules"]);
    assert!(outbox(&publisher).iter().all(|statement| statement.number > first[2].number));
}

#[test]
fn no_importer_sees_an_export_without_its_endpoints() {
    let exported = |service: &str, group: &str| {
        let service: ServiceName = service.parse().unwrap();
        let (ports, labels, zone, identities, count) = Default::default();
        let export = Export {
            service: service.clone(),
            ports,
            consumers: Consumers::All,
            labels,
            capacity: None,
            details: None,
        };
        let labels = BTreeMap::new();
        let summary =
            Summary { service, zone, group: group.into(), labels, identities, count, weight: 1, pods: vec![] };
        [Content::Export(export), Content::Summary(summary)]
    };
    let mut publisher = publisher(0);
    publisher.publish(contents([exported("n/a", "1"), exported("n/b", "1")].concat()));
    let first = outbox(&publisher);
    assert_eq!(keys(&first), ["epoch", "summary/n/a//1", "export/n/a", "summary/n/b//1", "export/n/b"]);
    first.iter().for_each(|statement| assert!(!publisher.on_response(&accepted(statement))));
    publisher.publish(contents([exported("n/b", "2"), exported("n/c", "1")].concat()));
    assert_eq!(
        keys(&outbox(&publisher)),
        ["export/n/a", "summary/n/a//1", "summary/n/b//2", "summary/n/b//1", "summary/n/c//1", "export/n/c"]
    );
    // The same holds for what a new epoch signs again, and for what a member that has lost everything gets.
    let in_force = ["epoch", "summary/n/b//2", "export/n/b", "summary/n/c//1", "export/n/c"];
    publisher.forget_ended_keys(&publisher.contents.clone().unwrap());
    assert_eq!(keys(&outbox(&publisher)), ["epoch", "summary/n/b//2", "summary/n/c//1", "export/n/c"]);
    assert!(publisher.resync(&BTreeMap::new()));
    assert_eq!(keys(&outbox(&publisher)), in_force);
}

#[test]
fn a_late_response_to_an_older_version_is_ignored() {
    let mut publisher = publisher(0);
    publisher.publish(contents([cluster_info("r")]));
    let old = outbox(&publisher);
    publisher.publish(contents([cluster_info("s")]));
    assert!(!publisher.on_response(&accepted(&old[1])));
    assert_eq!(keys(&outbox(&publisher)), ["epoch", "card"]);
}

#[test]
fn a_reinstalled_cluster_starts_an_epoch_above_the_one_its_member_knows() {
    let mut publisher = publisher(0);
    publisher.publish(contents([cluster_info("r")]));
    let sent = outbox(&publisher);
    let response = PublishResponse { outcome: Some(Outcome::HigherEpoch(41)), ..accepted(&sent[1]) };
    assert!(publisher.on_response(&response));
    assert_eq!(publisher.epoch(), 42);
    assert_eq!(keys(&outbox(&publisher)), ["epoch", "card"]);
    assert!(!publisher.on_response(&response), "a repeated response to the old epoch changes nothing");
    assert!(!publisher.observe(Version { epoch: 41, number: 900 }));
    assert!(publisher.observe(Version { epoch: 42, number: 900 }));
    assert_eq!(publisher.epoch(), 43);
}

#[test]
fn a_newly_active_replica_starts_a_higher_epoch_and_republishes_everything() {
    let (mut first, mut second) = (publisher(0), publisher(0));
    second.step_down();
    for replica in [&mut first, &mut second] {
        replica.publish(contents([cluster_info("r")]));
    }
    assert_eq!((outbox(&first).len(), outbox(&second).len()), (2, 0));
    assert!(!second.observe(version_of(&outbox(&first)[1])));
    second.activate();
    second.activate();
    let sent = outbox(&second);
    assert_eq!(keys(&sent), ["epoch", "card"]);
    assert!(sent.iter().all(|statement| version_of(statement) > version_of(&outbox(&first)[1])));
    first.step_down();
    assert!(!first.publish(contents([cluster_info("s")])) && outbox(&first).is_empty());
    assert!(!first.resync(&[("card".to_owned(), version_of(&sent[1]))].into()));
    first.activate();
    assert_eq!((first.epoch(), keys(&outbox(&first))), (second.epoch() + 1, vec!["epoch", "card"]));
}

#[test]
fn statements_lost_by_a_member_are_published_again() {
    let mut publisher = publisher(0);
    publisher.publish(contents([cluster_info("r"), Content::ImportRules(ImportRules::default())]));
    outbox(&publisher).iter().for_each(|statement| {
        publisher.on_response(&accepted(statement));
    });
    let all = publisher.signed.iter().map(|(key, statement)| (key.clone(), version_of(statement))).collect();
    assert!(!publisher.resync(&all));
    assert!(publisher.resync(&BTreeMap::new()));
    assert_eq!(keys(&outbox(&publisher)), ["epoch", "card", "import-rules"]);
}

#[test]
fn ended_keys_are_forgotten_once_they_outnumber_those_in_force() {
    let mut publisher = publisher(0);
    let policy = |index: usize| {
        let (namespace, created_ms, spec) = ("shop".into(), 1, Default::default());
        Content::FailoverPolicy(Box::new(PublishedPolicy {
            namespace,
            name: format!("p{index}"),
            created_ms,
            spec,
            partial: false,
        }))
    };
    let mut received = LwwMap::<Content>::default();
    let (mut sent_until, mut most_signed) = (0, 0);
    for index in 0..1000 {
        publisher.publish(contents([cluster_info("r"), policy(index)]));
        for statement in publisher.outbox_after(sent_until).cloned().collect::<Vec<_>>() {
            sent_until = statement.number;
            received.apply(version_of(&statement), serde_json::from_slice(&statement.content).unwrap());
            assert!(received.get("card").is_some() || sent_until == 1, "it is in force all the time");
            // The member is slow: it acknowledges every other statement.
            if statement.number % 2 == 0 {
                publisher.on_response(&accepted(&statement));
            }
        }
        let in_force: Vec<_> = received.iter().map(|(key, ..)| key.to_owned()).collect();
        assert_eq!(in_force, ["card".to_owned(), format!("failover-policy/shop/p{index}")]);
        most_signed = most_signed.max(publisher.signed.len());
    }
    assert!(most_signed <= MIN_ENDED + 5 && received.len() <= MIN_ENDED + 5, "{most_signed} {}", received.len());
    assert!((7..12).contains(&publisher.epoch()), "{}", publisher.epoch());
    // A member that lost everything gets all that is in force, with versions that it accepts.
    publisher.resync(&BTreeMap::new());
    let resent = outbox(&publisher);
    let in_force: Vec<_> =
        keys(&resent).into_iter().filter(|key| *key == "epoch" || received.get(key).is_some()).collect();
    assert_eq!(in_force, ["epoch", "card", "failover-policy/shop/p999"]);
    assert!(resent.iter().all(|statement| statement.epoch == publisher.epoch()), "{resent:?}");
    // Without pending ends, it gets nothing else.
    resent.iter().for_each(|statement| assert!(!publisher.on_response(&accepted(statement))));
    publisher.resync(&BTreeMap::new());
    assert_eq!(outbox(&publisher).len(), 3);
}

fn pod(id: &str) -> ExportedPod {
    ExportedPod {
        id: id.parse().unwrap(),
        hostname: None,
        unready: false,
        addresses: vec!["10.0.0.1".parse().unwrap()],
    }
}

fn summary(zone: &str, pods: Vec<ExportedPod>) -> Content {
    Content::Summary(Summary {
        service: "shop/db".parse().unwrap(),
        zone: zone.into(),
        group: "g".into(),
        labels: BTreeMap::new(),
        identities: vec![],
        count: StateCount::default(),
        weight: 1,
        pods,
    })
}

/// Returns a headless export with one pod in zone a, and the pod `id` in zone b.
fn headless(id: &str) -> Arc<Contents> {
    let export = Export {
        service: "shop/db".parse().unwrap(),
        ports: vec![],
        consumers: Consumers::All,
        labels: BTreeMap::new(),
        capacity: None,
        details: Some(Box::default()),
    };
    contents([Content::Export(export), summary("a", vec![pod("db-0.shop")]), summary("b", vec![pod(id)])])
}

fn accept_all(publisher: &mut Publisher) {
    outbox(publisher).iter().for_each(|statement| assert!(!publisher.on_response(&accepted(statement))));
}

#[test]
fn pods_and_details_travel_in_a_signed_extension_and_one_pod_changes_one_statement() {
    let mut publisher = publisher(0);
    let published = headless("db-1.shop");
    publisher.publish(Arc::clone(&published));
    let sent = outbox(&publisher);
    assert_eq!(keys(&sent), ["epoch", "summary/shop/db/a/g", "summary/shop/db/b/g", "export/shop/db"]);
    for statement in &sent[1..] {
        verify_extension(statement, &publisher.key.public()).unwrap();
        let mut content = Content::decode(&statement.content).unwrap();
        content.extend(&statement.extension).unwrap();
        assert_eq!(published.get(&statement.key).unwrap().as_ref(), &content);
    }
    accept_all(&mut publisher);
    publisher.publish(headless("db-2.shop"));
    assert_eq!(keys(&outbox(&publisher)), ["summary/shop/db/b/g"]);
}

#[test]
fn everything_is_signed_again_once_after_a_member_that_dropped_extensions() {
    let mut publisher = publisher(0);
    publisher.publish(contents([cluster_info("r")]));
    publisher.suspect_lost_extensions();
    assert!(!publisher.restore_extensions(), "nothing has an extension");
    publisher.publish(headless("db-1.shop"));
    accept_all(&mut publisher);
    assert!(!publisher.restore_extensions(), "this member has got them all");

    publisher.suspect_lost_extensions();
    assert!(publisher.restore_extensions());
    let sent = outbox(&publisher);
    assert_eq!(keys(&sent), ["epoch", "summary/shop/db/a/g", "summary/shop/db/b/g", "export/shop/db"]);
    assert!(sent.iter().all(|statement| statement.epoch == 2));
    assert!(!publisher.restore_extensions());

    publisher.suspect_lost_extensions();
    publisher.step_down();
    assert!(!publisher.restore_extensions(), "the next active replica begins an epoch anyway");
}

#[test]
fn the_most_pods_with_the_longest_names_fit_into_an_extension() {
    let label = "x".repeat(63);
    let longest = ExportedPod {
        hostname: Some(label.parse().unwrap()),
        addresses: ["255.255.255.255", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"].map(|ip| ip.parse().unwrap()).into(),
        ..pod(&format!("{label}.{label}.{label}.{}", "x".repeat(61)))
    };
    let size = encode(&summary("a", vec![longest.clone(); MAX_PODS]), None).extension.len();
    assert!((1..MAX_EXTENSION_SIZE / 2).contains(&size), "{size}");
    let oversized = encode(&summary("a", vec![longest; 3 * MAX_PODS]), None);
    assert_eq!(oversized, encode(&summary("a", vec![]), None));
}

#[test]
fn a_publisher_that_has_chosen_the_epoch_of_its_predecessor_starts_a_higher_one() {
    let [predecessor, mut publisher] = ["old", "new"].map(|region| {
        let mut publisher = publisher(0);
        publisher.publish(contents([cluster_info(region)]));
        publisher
    });
    publisher.supersede(&outbox(&publisher));
    assert_eq!(publisher.epoch(), 1, "these are its own statements");
    publisher.supersede(&outbox(&predecessor));
    assert_eq!(publisher.epoch(), 2);
}

#[test]
fn a_restart_publishes_only_the_exports_that_have_changed_or_are_not_settled() {
    let exports = |all: &[(&str, u32)]| {
        contents(all.iter().map(|(name, capacity)| {
            let json = format!(r#"{{"kind":"export","service":"shop/{name}","ports":[],"capacity":{capacity}}}"#);
            serde_json::from_str::<Content>(&json).unwrap()
        }))
    };
    let mut first = publisher(0);
    first.publish(exports(&[("b", 1), ("c", 1), ("d", 1), ("e", 1)]));
    let settled_keys = ["b", "c", "e"].map(|name| format!("export/shop/{name}")).into();
    let held = Snapshot { statements: outbox(&first), settled_keys, ..Snapshot::default() };
    let mut second = publisher(1);
    let waiting = |publisher: &Publisher| keys(&outbox(publisher)).join(" ").replace("export/shop/", "");
    second.publish(exports(&[("a", 1), ("b", 1), ("c", 2), ("d", 1), ("e", 1)]));
    second.keep_settled(&held);
    assert_eq!(waiting(&second), "epoch a c d");
    second.keep_settled(&held);
    assert_eq!(waiting(&second), "epoch a c d", "the next stream drops nothing that waits");
    second.publish(exports(&[("a", 1), ("b", 2), ("c", 2), ("d", 1), ("e", 1)]));
    assert_eq!(waiting(&second), "epoch a c d b", "the old number of b is that of a");
    second.resync(&BTreeMap::new());
    assert_eq!(waiting(&second), "epoch a b c d e");
    assert!(outbox(&second).iter().all(|statement| statement.epoch == 2));
}
