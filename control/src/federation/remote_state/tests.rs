//! Forged statements, restarts, ejections and reinstalled clusters.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_mesh::statement::{ClusterInfo, Consumers, Export, ImportRules, TrustBundle};
use isthmus_wire::{
    federation::{Deleted, Snapshot},
    signing::FederationKey,
};
use prost::Message as _;

use super::*;

struct Cluster {
    name: &'static str,
    key: FederationKey,
}

impl Cluster {
    fn new(name: &'static str) -> Self {
        Self { name, key: FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap() }
    }

    fn record(&self) -> MemberRecord {
        MemberRecord {
            cluster: self.name.into(),
            federation_key: self.key.public(),
            trust_domain: format!("{}.mesh.test", self.name),
            ..MemberRecord::default()
        }
    }

    fn sign(&self, number: u64, content: &Content) -> SignedStatement {
        let encoded = content.encode().unwrap();
        let mut statement = SignedStatement {
            mesh: "mesh.test".into(),
            cluster: self.name.into(),
            key: content.key(),
            epoch: 1,
            number,
            content: encoded.content,
            extension: encoded.extension,
            ..SignedStatement::default()
        };
        self.key.sign(&mut statement);
        statement
    }
}

fn cluster_info(region: &str) -> Content {
    Content::ClusterInfo(ClusterInfo { region: region.into(), ..ClusterInfo::default() })
}

fn metrics() -> Metrics {
    Metrics::new(&prometheus::Registry::new()).unwrap()
}

fn event(event: Event) -> [WatchEvent; 1] {
    [WatchEvent { revision: 1, history: "h".into(), event: Some(event) }]
}

fn snapshot(clusters: &[&Cluster], statements: Vec<SignedStatement>) -> [WatchEvent; 1] {
    let members = clusters.iter().map(|cluster| cluster.record()).collect();
    event(Event::Snapshot(Snapshot { statements, members, ..Snapshot::default() }))
}

fn remote_state() -> RemoteState {
    RemoteState::new("mesh.test".parse().unwrap(), "east".parse().unwrap(), None, &metrics())
}

fn region(state: &RemoteState) -> Option<String> {
    let clusters = state.remote_clusters();
    match clusters.contents.get(&"west".parse().unwrap())?.get("card")?.as_ref() {
        Content::ClusterInfo(cluster_info) => Some(cluster_info.region.clone()),
        _ => None,
    }
}

#[test]
fn after_a_missed_rotation_the_contents_stay_until_the_new_key_replaces_or_ends_them() {
    let east = Cluster::new("east");
    let old = Cluster::new("west");
    let new = Cluster::new("west");
    let rotated = MemberRecord { key_version: 3, original_key: old.key.public(), ..new.record() };
    let whole = Snapshot { members: vec![east.record(), rotated.clone()], ..Snapshot::default() };
    for rotation in [Event::Member(rotated), Event::Snapshot(whole)] {
        for (content, expected) in [
            (cluster_info("new"), Some("new")),
            (Content::Epoch { keys: vec!["card".into()] }, Some("old")),
            (Content::Epoch { keys: vec![] }, None),
        ] {
            let mut state = remote_state();
            state.apply(snapshot(&[&east, &old], vec![old.sign(8, &cluster_info("old"))]), &metrics());
            state.apply(event(rotation.clone()), &metrics());
            state.apply(event(Event::Statement(old.sign(9, &cluster_info("stolen")))), &metrics());
            assert_eq!(region(&state).as_deref(), Some("old"));
            state.apply(event(Event::Statement(new.sign(1, &content))), &metrics());
            assert_eq!(region(&state).as_deref(), expected);
        }
    }
}

#[test]
fn statements_not_signed_by_their_cluster_are_rejected() {
    let (east, west, evil) = (Cluster::new("east"), Cluster::new("west"), Cluster::new("evil"));
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west, &evil], vec![west.sign(1, &cluster_info("a"))]), &metrics());
    let forged = SignedStatement { cluster: "west".into(), ..evil.sign(9, &cluster_info("b")) };
    let replayed = SignedStatement { number: 9, ..west.sign(1, &cluster_info("c")) };
    let other_mesh = SignedStatement { mesh: "other.test".into(), ..west.sign(9, &cluster_info("d")) };
    let foreign_bundle =
        Content::TrustBundle(TrustBundle { trust_domain: "west.mesh.test".parse().unwrap(), roots: vec![] });
    for rejected in [forged, replayed, other_mesh, evil.sign(2, &foreign_bundle)] {
        assert!(!state.apply(event(Event::Statement(rejected)), &metrics()).changed);
    }
    assert_eq!(region(&state).as_deref(), Some("a"));
    assert!(state.apply(event(Event::Statement(west.sign(2, &cluster_info("e")))), &metrics()).changed);
    assert_eq!(region(&state).as_deref(), Some("e"));
}

#[test]
fn a_forged_statement_in_a_batch_is_rejected_alone() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west], vec![]), &metrics());
    let mut batch = [1, 2, 3].map(|number| west.sign(number, &cluster_info("a")));
    let accepted = |batch: &[SignedStatement]| Vec::from_iter(state.verify_each(batch).iter().map(Result::is_ok));
    assert_eq!(accepted(&batch), [true, true, true]);
    batch[1].number = 9;
    assert_eq!(accepted(&batch), [true, false, true]);
}

#[test]
fn among_events_that_arrive_together_each_statement_needs_the_key_of_its_time() {
    let (east, west, reinstalled) = (Cluster::new("east"), Cluster::new("west"), Cluster::new("west"));
    let statement =
        |cluster: &Cluster, number, region| event(Event::Statement(cluster.sign(number, &cluster_info(region))));
    let mut state = remote_state();
    let forged_last = [snapshot(&[&east, &west], vec![]), statement(&west, 1, "a"), statement(&reinstalled, 2, "b")];
    assert!(state.apply(forged_last.concat(), &metrics()).changed);
    assert_eq!(region(&state).as_deref(), Some("a"));
    let new_key = [
        statement(&reinstalled, 9, "too early"),
        event(Event::Member(reinstalled.record())),
        statement(&reinstalled, 1, "c"),
        statement(&reinstalled, 2, "d"),
    ];
    state.apply(new_key.concat(), &metrics());
    assert_eq!(region(&state).as_deref(), Some("d"));
}

#[test]
fn saved_statements_are_verified_again_after_a_restart() {
    let (east, west) = (Cluster::new("east"), Cluster::new("west"));
    let mut first = remote_state();
    first.apply(snapshot(&[&east, &west], vec![west.sign(1, &cluster_info("a"))]), &metrics());
    let restart =
        |saved| RemoteState::new("mesh.test".parse().unwrap(), "east".parse().unwrap(), Some(saved), &metrics());
    assert_eq!(restart(first.to_save().encode()).remote_clusters(), first.remote_clusters());
    assert_eq!(restart(first.to_save().encode()).watch_position(), (1, "h".to_owned()));
    let mut saved = first.to_save().encode();
    let forged = SignedStatement { number: 7, ..west.sign(1, &cluster_info("b")) };
    saved.statements = vec![STANDARD.encode(forged.encode_to_vec())];
    assert_eq!(region(&restart(saved)), None);
}

#[test]
fn a_member_outside_any_mesh_clears_nothing() {
    let (east, west) = (Cluster::new("east"), Cluster::new("west"));
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west], vec![west.sign(1, &cluster_info("a"))]), &metrics());
    assert!(!state.apply(snapshot(&[], vec![]), &metrics()).changed);
    assert_eq!(region(&state).as_deref(), Some("a"));
}

#[test]
fn removed_statements_disappear_and_an_ejected_cluster_is_ignored() {
    let (east, west) = (Cluster::new("east"), Cluster::new("west"));
    let mut state = remote_state();
    let rules = Content::ImportRules(ImportRules::default());
    state.apply(snapshot(&[&east, &west], vec![west.sign(1, &cluster_info("a")), west.sign(2, &rules)]), &metrics());
    assert!(state.apply(snapshot(&[&east, &west], vec![west.sign(2, &rules)]), &metrics()).changed);
    assert_eq!(region(&state), None);
    assert!(state.apply(event(Event::Statement(west.sign(3, &cluster_info("b")))), &metrics()).changed);
    let deleted = Deleted { cluster: "west".into(), key: "card".into() };
    assert!(state.apply(event(Event::Deleted(deleted)), &metrics()).changed);
    assert_eq!(region(&state), None);
    state.apply(event(Event::Statement(west.sign(5, &cluster_info("c")))), &metrics());
    let ejected = MemberRecord { ejected: true, ..west.record() };
    assert!(state.apply(event(Event::Member(ejected)), &metrics()).changed);
    assert!(state.remote_clusters().memberships.is_empty() && state.remote_clusters().contents.is_empty());
    assert!(!state.apply(event(Event::Statement(west.sign(6, &cluster_info("d")))), &metrics()).changed);
}

#[test]
fn a_reinstalled_cluster_with_a_new_key_is_accepted_again() {
    let (east, west, reinstalled) = (Cluster::new("east"), Cluster::new("west"), Cluster::new("west"));
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west], vec![west.sign(90, &cluster_info("a"))]), &metrics());
    state.apply(event(Event::Member(reinstalled.record())), &metrics());
    assert_eq!(region(&state), None);
    assert!(state.apply(event(Event::Statement(reinstalled.sign(1, &cluster_info("b")))), &metrics()).changed);
    assert!(!state.apply(event(Event::Statement(west.sign(91, &cluster_info("c")))), &metrics()).changed);
}

#[test]
fn a_statement_that_says_the_same_again_changes_nothing_for_the_reconciler() {
    let (east, west) = (Cluster::new("east"), Cluster::new("west"));
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west], vec![west.sign(1, &cluster_info("a"))]), &metrics());
    let before = state.remote_clusters();
    assert!(!state.apply(event(Event::Statement(west.sign(2, &cluster_info("a")))), &metrics()).changed);
    assert!(before.is_same(&state.remote_clusters()));
    assert!(state.apply(event(Event::Statement(west.sign(3, &cluster_info("b")))), &metrics()).changed);
    assert!(!before.is_same(&state.remote_clusters()));
}

#[test]
fn the_ends_of_an_epoch_are_forgotten_with_the_next_one() {
    let (east, west) = (Cluster::new("east"), Cluster::new("west"));
    let mut state = remote_state();
    let rules = Content::ImportRules(ImportRules::default());
    state.apply(snapshot(&[&east, &west], vec![west.sign(1, &cluster_info("a")), west.sign(2, &rules)]), &metrics());
    state.apply(event(Event::Statement(west.sign(3, &Content::Deleted { key: "import-rules".into() }))), &metrics());
    assert_eq!(state.to_save().encode().statements.len(), 2, "an older statement must not come back");
    let mut epoch = SignedStatement { epoch: 2, ..west.sign(4, &Content::Epoch { keys: vec!["card".into()] }) };
    west.key.sign(&mut epoch);
    assert!(!state.apply(event(Event::Statement(epoch)), &metrics()).changed, "nothing in force changed");
    assert_eq!((state.to_save().encode().statements.len(), region(&state).as_deref()), (2, Some("a")));
    state.apply(event(Event::Statement(west.sign(2, &rules))), &metrics());
    assert_eq!(state.to_save().encode().statements.len(), 2, "card and epoch");
}

#[tokio::test]
async fn a_change_among_many_exports_is_saved_alone_and_an_ejection_with_everything() {
    let (east, west, metrics) = (Cluster::new("east"), Cluster::new("west"), metrics());
    let export = |number| {
        let (service, (ports, labels, capacity)) = (format!("shop/s{number}").parse().unwrap(), Default::default());
        let export =
            Export { service, ports, consumers: Consumers::All, labels, capacity, details: Some(Box::default()) };
        west.sign(number, &Content::Export(export))
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("heard.json");
    let (mut files, mut state) = (StateFiles::open(path.clone()).unwrap().0, remote_state());
    let mut apply = async |revision, events: Vec<WatchEvent>| {
        state.apply(events.into_iter().map(|event| WatchEvent { revision, ..event }), &metrics);
        files.save(&mut state).await;
        files.attempted().await;
        let saved = StateFiles::open(path.clone()).unwrap().1;
        let restarted = RemoteState::new(state.mesh.clone(), state.local_cluster.clone(), saved, &metrics);
        assert_eq!((restarted.remote_clusters(), restarted.revision), (state.remote_clusters(), revision));
        std::fs::read(&path).unwrap()
    };
    let deletion = |number: u64| {
        event(Event::Statement(west.sign(200 + number, &Content::Deleted { key: format!("export/shop/s{number}") })))
    };
    let first = apply(1, snapshot(&[&east, &west], (1..200).map(export).collect()).to_vec()).await;
    assert_eq!(apply(2, event(Event::Statement(export(200))).to_vec()).await, first);
    // Six statements fill a segment. After eight segments the main file is replaced, and the chain begins again.
    let mut main = first.clone();
    for revision in 3..13_u64 {
        main = apply(revision, (6 * revision..6 * revision + 6).flat_map(deletion).collect()).await;
        assert_eq!(main == first, revision < 11, "{revision}");
    }
    let ejection = event(Event::Member(MemberRecord { ejected: true, ..west.record() }));
    assert_ne!(apply(13, ejection.to_vec()).await, main);
}

fn export_with_details() -> Content {
    let json = r#"{"kind":"export","service":"shop/db","ports":[],"details":{"createdMs":7,"properties":{}}}"#;
    serde_json::from_str(json).unwrap()
}

/// Returns a statement as an earlier release passes it on.
fn stripped(statement: &SignedStatement) -> SignedStatement {
    SignedStatement { extension: vec![], extension_signature: vec![], ..statement.clone() }
}

/// Returns true if the export of west has its details. The export itself must be there.
fn has_details(state: &RemoteState) -> bool {
    let clusters = state.remote_clusters();
    let export = clusters.contents.values().find_map(|contents| contents.get("export/shop/db")).unwrap();
    matches!(export.as_ref(), Content::Export(Export { details: Some(_), .. }))
}

fn restarted(saved: SavedState) -> RemoteState {
    RemoteState::new("mesh.test".parse().unwrap(), "east".parse().unwrap(), Some(saved), &metrics())
}

#[test]
fn an_invalid_extension_is_dropped_and_a_valid_one_still_completes_the_statement() {
    let [east, west] = ["east", "west"].map(Cluster::new);
    let whole = west.sign(1, &export_with_details());
    let signed_with = |extension: Vec<u8>| {
        let mut statement = SignedStatement { extension, ..whole.clone() };
        west.key.sign(&mut statement);
        statement
    };
    for invalid in [
        SignedStatement { extension: [whole.extension.as_slice(), b" "].concat(), ..whole.clone() },
        SignedStatement { extension_signature: vec![], ..whole.clone() },
        signed_with(b"{".to_vec()),
        signed_with([whole.extension.clone(), vec![b' '; MAX_EXTENSION_SIZE]].concat()),
    ] {
        let metrics = metrics();
        let mut state = remote_state();
        state.apply(snapshot(&[&east, &west], vec![invalid]), &metrics);
        assert!(!has_details(&state));
        assert_eq!(metrics.statements_received.with_label_values(&["invalid-extension"]).get(), 1);
        assert!(state.apply(event(Event::Statement(whole.clone())), &metrics).changed);
        assert!(has_details(&state));
    }
}

#[test]
fn a_stripped_statement_never_replaces_the_whole_one_of_its_version() {
    let [east, west] = ["east", "west"].map(Cluster::new);
    let whole = west.sign(1, &export_with_details());
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west], vec![whole.clone()]), &metrics());
    assert!(!state.apply(event(Event::Statement(stripped(&whole))), &metrics()).changed);
    // The local member was rolled back.
    state.apply(snapshot(&[&east, &west], vec![stripped(&whole)]), &metrics());
    assert!(has_details(&state) && has_details(&restarted(state.to_save().encode())));
    let later = stripped(&west.sign(2, &export_with_details()));
    assert!(state.apply(event(Event::Statement(later)), &metrics()).changed);
    assert!(!has_details(&state));
}

#[test]
fn the_state_of_an_earlier_release_is_used_until_a_snapshot_completes_it() {
    let [east, west] = ["east", "west"].map(Cluster::new);
    let whole = west.sign(1, &export_with_details());
    let members = [&east, &west].map(|cluster| STANDARD.encode(cluster.record().encode_to_vec()));
    let statements = [STANDARD.encode(stripped(&whole).encode_to_vec())];
    let file = serde_json::json!({"revision": 9, "history": "h", "members": members, "statements": statements});
    let mut state = restarted(serde_json::from_value(file).unwrap());
    assert!(state.is_loaded() && !has_details(&state));
    assert_eq!(state.watch_position(), (0, String::new()));
    assert_eq!(restarted(state.to_save().encode()).watch_position().0, 0, "it has had no snapshot yet");
    state.apply(snapshot(&[&east, &west], vec![whole]), &metrics());
    assert!(has_details(&state));
    assert_eq!(restarted(state.to_save().encode()).watch_position(), (1, "h".to_owned()));
}

#[test]
fn a_snapshot_in_parts_counts_once_it_is_complete_and_may_bring_a_new_key() {
    let [east, west, reinstalled] = ["east", "west", "west"].map(Cluster::new);
    let part = |members, statements, more| {
        event(Event::Snapshot(Snapshot { members, statements, more, ..Snapshot::default() }))
    };
    let mut state = remote_state();
    for (cluster, number) in [(&west, 90), (&reinstalled, 1)] {
        state.abandon_snapshot();
        let parts = [
            part(vec![east.record(), cluster.record()], vec![], true),
            part(vec![], vec![east.sign(1, &cluster_info("own"))], true),
            part(vec![], vec![cluster.sign(number, &cluster_info(&number.to_string()))], true),
        ];
        assert!(!state.apply(parts.concat(), &metrics()).changed);
        assert!(!state.is_loaded() && state.watch_position().0 == 0);
    }
    let effect = state.apply(part(vec![], vec![], false), &metrics());
    assert!(effect.changed && state.is_loaded());
    assert_eq!((effect.own_statements.unwrap().len(), region(&state).as_deref()), (1, Some("1")));
}

#[test]
fn a_statement_that_this_release_would_encode_differently_is_saved_as_it_was_signed() {
    let [east, west] = ["east", "west"].map(Cluster::new);
    let mut statement = west.sign(1, &export_with_details());
    statement.extension = [br#"{"later":1,"#.as_slice(), &statement.extension[1..]].concat();
    west.key.sign(&mut statement);
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west], vec![statement.clone()]), &metrics());
    assert_eq!(state.to_save().encode().statements, [STANDARD.encode(statement.encode_to_vec())]);
}

#[test]
fn a_statement_that_the_member_had_lost_returns_but_no_older_one() {
    let [east, west] = ["east", "west"].map(Cluster::new);
    let rules = west.sign(3, &Content::ImportRules(ImportRules::default()));
    let mut state = remote_state();
    state.apply(snapshot(&[&east, &west], vec![west.sign(2, &cluster_info("a"))]), &metrics());
    state.apply(snapshot(&[&east, &west], vec![rules]), &metrics());
    state.apply(event(Event::Statement(west.sign(1, &cluster_info("old")))), &metrics());
    assert_eq!([region(&state), region(&restarted(state.to_save().encode()))], [None, None]);
    state.apply(event(Event::Statement(west.sign(2, &cluster_info("a")))), &metrics());
    assert_eq!(region(&state).as_deref(), Some("a"));
}
