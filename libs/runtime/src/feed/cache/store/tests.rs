use isthmus_mesh::{model::Node, name::Locality};

use super::*;

fn node(name: &str, zone: &str) -> Entry {
    let locality = Locality { region: "r".into(), zone: zone.into() };
    let resource = Resource::Node(Node { name: name.into(), locality });
    Entry { version: 7, body: Body::encode(&resource).unwrap() }
}

/// Applies changes and writes them.
fn write(store: &mut Store, last_good: &Mutex<LastKnownGood>, upserts: Vec<Entry>, removals: &[&str]) {
    let removals: Vec<_> = removals.iter().map(ToString::to_string).collect();
    last_good.lock().apply("run", upserts, &removals);
    store.write(last_good).unwrap();
}

#[test]
fn a_change_is_appended_and_read_again_with_the_rest() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, run, entries) = Store::open(dir.path().to_owned());
    assert!(run.is_empty() && entries == Entries::default());
    let last_good = Mutex::default();
    write(&mut store, &last_good, (0..50).map(|index| node(&format!("n{index}"), "a")).collect(), &[]);
    let file = std::fs::read(dir.path().join("feed.json")).unwrap();
    write(&mut store, &last_good, vec![node("n1", "b")], &["node/n2"]);
    write(&mut store, &last_good, vec![node("n3", "c")], &[]);
    assert_eq!(std::fs::read(dir.path().join("feed.json")).unwrap(), file, "only the journal grows");
    let (_, run, entries) = Store::open(dir.path().to_owned());
    assert_eq!((run.as_str(), &entries), ("run", &last_good.lock().entries));

    // Another control assigns other versions, so everything is written anew.
    last_good.lock().apply("run", vec![], &[]);
    assert!(last_good.lock().apply("other", vec![], &[]));
    store.write(&last_good).unwrap();
    assert_eq!(Store::open(dir.path().to_owned()).1, "other");
    write(&mut store, &last_good, vec![node("n1", "b"), node("n3", "a")], &[]);
    write(&mut store, &last_good, vec![node("n3", "c")], &[]);

    // A crash cut the last line off.
    let journal = dir.path().join("feed.journal");
    let text = std::fs::read(&journal).unwrap();
    std::fs::write(&journal, &text[..text.len() - 10]).unwrap();
    let entries = Store::open(dir.path().to_owned()).2;
    assert_eq!((entries.get("node/n1"), entries.get("node/n3")), (Some(&node("n1", "b")), Some(&node("n3", "a"))));
    assert!(entries.get("node/n2").is_none());
}

#[test]
fn the_journal_stays_smaller_than_the_file_or_its_minimum_and_another_files_journal_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path().to_owned()).0;
    let last_good = Mutex::default();
    let zone = |index: usize| format!("{index}{}", "x".repeat(10_000));
    for index in 0..100 {
        write(&mut store, &last_good, vec![node("n", &zone(index))], &[]);
        let journal = std::fs::metadata(dir.path().join("feed.journal")).unwrap().len();
        assert!(journal < MIN_JOURNAL_BYTES + 20_000, "{journal}");
    }
    assert_eq!(Store::open(dir.path().to_owned()).2, last_good.lock().entries);

    // An older release replaced the file, and left the journal.
    let body = serde_json::json!({"run": "old", "resources": {"node/o": {"version": 1, "resource":
        {"kind": "node", "name": "o", "locality": {"region": "", "zone": ""}}}, "hologram/x": {"version": 1, "resource": {"kind": "hologram"}}}});
    disk::store_versioned(dir.path().join("feed.json"), LAYOUT, &body).unwrap();
    let (_, run, entries) = Store::open(dir.path().to_owned());
    assert_eq!(
        (run.as_str(), entries.iter().map(|entry| entry.body.key()).collect::<Vec<_>>()),
        ("old", vec!["node/o"])
    );
}

#[test]
fn filters_that_an_earlier_release_has_stored_in_two_lists_become_one_list() {
    let filter = r#"{"origin":"a","labels":{},"directions":[],"level":"route","conditions":[],"action":"grpcWeb"}"#;
    let one_list = format!(r#"{{"kind":"filters","namespace":"shop","filters":[{filter}]}}"#);
    for second in ["newer_filters", "complete"] {
        let stored = format!(r#"{{"kind":"filters","namespace":"shop","filters":[],"{second}":[{filter}]}}"#);
        assert_eq!(read_entry("filters/shop", 1, stored.as_bytes()).unwrap().body.json(), one_list.as_bytes());
    }
}

#[test]
fn nothing_is_used_if_one_of_the_files_has_changed() {
    for name in ["feed.json", "feed.journal"] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::open(dir.path().to_owned()).0;
        let last_good = Mutex::default();
        write(&mut store, &last_good, vec![node("n1", "north")], &[]);
        write(&mut store, &last_good, vec![node("n2", "north")], &[]);
        let path = dir.path().join(name);
        std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("north", "forth")).unwrap();
        assert_eq!(Store::open(dir.path().to_owned()).2, Entries::default(), "{name}");
    }
}

#[test]
fn no_damaged_byte_of_the_journal_leaves_a_part_of_the_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path().to_owned()).0;
    let last_good = Mutex::default();
    for name in ["n1", "n2", "n3"] {
        write(&mut store, &last_good, vec![node(name, "a")], &[]);
    }
    let journal = std::fs::read(&store.journal_file).unwrap();
    // Without its last byte, the journal is one that a crash has cut off.
    for position in 0..journal.len() - 1 {
        let mut damaged = journal.clone();
        damaged[position] = 0;
        std::fs::write(&store.journal_file, damaged).unwrap();
        assert!(load(&store.file, &store.journal_file).is_err(), "byte {position}");
    }
}

#[test]
fn half_of_an_update_is_not_stored() {
    let dir = tempfile::tempdir().unwrap();
    let mut cache = super::super::Cache::open(dir.path().to_owned());
    for (name, is_complete, stored) in [("n1", false, 0), ("n2", true, 2), ("n3", false, 2), ("n4", true, 4)] {
        cache.apply("run", vec![node(name, "a")], &[], is_complete);
        cache.store.as_mut().unwrap().write(&cache.last_good).unwrap();
        assert_eq!(Store::open(dir.path().to_owned()).2.len(), stored, "{name}");
    }
}

#[test]
fn a_stored_resource_keeps_its_bytes_even_if_this_build_does_not_know_all_of_them() {
    let entries = [
        ("drained", r#"{"kind":"drained","cluster":"drain-east","servedElsewhere":{"www.test":false}}"#),
        ("sidecar/shop", r#"{"kind":"sidecars","scopes":[],"newer":1,"namespace":"shop"}"#),
        ("further/proxies/*/hologram", r#"{"kind":"hologram","content":{"z":1.0,"a":2}}"#),
    ];
    let entries = entries.map(|(key, json)| Entry { version: 7, body: Body::new(key, json.as_bytes()) });
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path().to_owned()).0;
    let last_good = Mutex::default();
    // The first goes into `feed.json`, and the others into the journal.
    for entry in entries {
        write(&mut store, &last_good, vec![entry], &[]);
    }
    assert_eq!(Store::open(dir.path().to_owned()).2, last_good.lock().entries);
}
