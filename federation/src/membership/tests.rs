//! Properties of [`Membership`] for random inputs. The seed is fixed, so every run tries the same inputs.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;

const CLUSTERS: [&str; 2] = ["east", "west"];
const LAST_KEY_VERSION: u64 = 2;

#[derive(Clone, Debug)]
enum Input {
    Commit(Box<MemberRecord>),
    Ahead(Vec<MemberRecord>),
    LocalEjection(&'static str, Option<Blob>),
}

fn key(raft_id: u64, key_version: u64) -> Vec<u8> {
    format!("key {key_version} of installation {raft_id}").into_bytes()
}

fn record(cluster: &str, raft_id: u64, key_version: u64) -> MemberRecord {
    MemberRecord {
        cluster: cluster.into(),
        raft_id,
        key_version,
        federation_key: key(raft_id, key_version),
        original_key: key(raft_id, 0),
        ..MemberRecord::default()
    }
}

/// Entries of one log: each installation rotates its key, and is ejected in the end.
fn committed_record() -> impl Strategy<Value = MemberRecord> {
    (prop::sample::select(&CLUSTERS[..]), 1..3_u64, 0..=LAST_KEY_VERSION + 1).prop_map(|(cluster, raft_id, step)| {
        MemberRecord { ejected: step > LAST_KEY_VERSION, ..record(cluster, raft_id, step.min(LAST_KEY_VERSION)) }
    })
}

/// Entries that a peer may send: those of the log, early ejections, and rotations to a key that the log never has.
fn record_ahead() -> impl Strategy<Value = MemberRecord> {
    (committed_record(), any::<bool>(), any::<bool>()).prop_map(|(record, ejected, is_fork)| {
        let federation_key = if is_fork { b"another key".to_vec() } else { record.federation_key.clone() };
        MemberRecord { ejected, federation_key, ..record }
    })
}

fn inputs() -> impl Strategy<Value = Vec<Input>> {
    let ejection = (prop::sample::select(&CLUSTERS[..]), prop::option::of(1..3_u64));
    let input = prop_oneof![
        3 => committed_record().prop_map(|record| Input::Commit(Box::new(record))),
        2 => prop::collection::vec(record_ahead(), 0..3).prop_map(Input::Ahead),
        1 => ejection.prop_map(|(cluster, id)| Input::LocalEjection(cluster, id.map(|id| Blob(key(id, 0))))),
    ];
    prop::collection::vec(input, 0..16)
}

fn apply(membership: &mut Membership, input: &Input) -> Vec<Effect> {
    match input.clone() {
        Input::Commit(record) => membership.commit("mesh", *record),
        Input::Ahead(records) => membership.set_ahead(&State::default(), records),
        Input::LocalEjection(cluster, key) => membership.set_local_ejection(cluster, key),
    }
}

fn after<'a>(inputs: impl IntoIterator<Item = &'a Input>) -> Membership {
    let mut membership = Membership::default();
    for input in inputs {
        apply(&mut membership, input);
    }
    membership
}

fn is_commit(input: &&Input) -> bool {
    matches!(input, Input::Commit(_))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1024, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn it_does_not_matter_when_and_in_which_order_committed_entries_arrive(inputs in inputs(), seed: u64) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut reordered: Vec<_> = inputs.iter().filter(|input| !is_commit(input)).collect();
        for commit in inputs.iter().filter(is_commit) {
            reordered.insert(random.usize(..=reordered.len()), commit);
        }
        prop_assert_eq!(after(reordered).in_force, after(&inputs).in_force);
    }

    #[test]
    fn sources_that_are_withdrawn_leave_what_the_log_says(inputs in inputs()) {
        let mut withdrawals = vec![Input::Ahead(vec![])];
        withdrawals.extend(CLUSTERS.map(|cluster| Input::LocalEjection(cluster, None)));
        prop_assert_eq!(after(inputs.iter().chain(&withdrawals)).in_force, after(inputs.iter().filter(is_commit)).in_force);
    }

    #[test]
    fn the_log_wins_unless_an_entry_is_later_than_all_that_it_has(inputs in inputs()) {
        let membership = after(&inputs);
        for committed in after(inputs.iter().filter(is_commit)).records() {
            let in_force = &membership.in_force[&committed.cluster];
            prop_assert!(!in_force.is_older_than(committed));
            prop_assert!(committed.is_older_than(in_force) || in_force.federation_key == committed.federation_key);
        }
    }

    #[test]
    fn only_a_later_installation_follows_a_committed_ejection(inputs in inputs()) {
        let mut membership = Membership::default();
        let mut ejections = vec![];
        for input in &inputs {
            apply(&mut membership, input);
            if let Input::Commit(record) = input && record.ejected {
                ejections.push(record);
            }
            for ejected in &ejections {
                prop_assert!(membership.member(&ejected.cluster).is_none_or(|member| member.raft_id > ejected.raft_id));
            }
        }
    }

    #[test]
    fn no_rotation_escapes_a_local_ejection(inputs in inputs()) {
        let membership = after(&inputs);
        for (cluster, key) in membership.local_ejections() {
            prop_assert!(membership.member(cluster).is_none_or(|member| member.original_key != key.0));
        }
    }

    #[test]
    fn the_effects_keep_watchers_up_to_date_and_leave_no_statement_of_an_ended_key(inputs in inputs()) {
        let mut membership = Membership::default();
        let mut watched = BTreeMap::new();
        // The key that has signed the stored statements of each cluster.
        let mut signers = BTreeMap::<String, Vec<u8>>::new();
        for input in &inputs {
            for effect in apply(&mut membership, input) {
                match effect {
                    Effect::ForgetStatements(cluster) => drop(signers.remove(&cluster)),
                    Effect::ForgetEndedKeys(member) => {
                        signers.retain(|cluster, key| *cluster != member.cluster || *key == member.federation_key);
                    }
                    Effect::RestartWatchers => watched.clone_from(&membership.in_force),
                    Effect::Changed(record) => {
                        let known = watched.insert(record.cluster.clone(), record.clone());
                        prop_assert!(known.is_none_or(|known| !record.is_older_than(&known)));
                    }
                }
            }
            prop_assert_eq!(&watched, &membership.in_force);
            for cluster in CLUSTERS {
                let key = membership.member(cluster).map(|member| member.federation_key.clone());
                prop_assert!(signers.get(cluster).is_none_or(|signer| Some(signer) == key.as_ref()));
                signers.extend(key.map(|key| (cluster.to_owned(), key)));
            }
        }
    }
}
