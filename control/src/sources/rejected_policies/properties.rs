//! Damages each kind of guard, and checks that the call which it has stopped never passes (docs/security/fail-closed.md).

mod damage;
mod guards;
mod proxies;

use std::sync::Arc;

use isthmus_config::{
    analysis::{
        InputFile, Level, RunningPod, denials,
        internal::{Cause, messages_and_causes},
    },
    compile::{Compiled, Files, finding::Kind},
    resource::{Object, cost::Cost, policy_documents, recover_policies},
};
use proptest::{prelude::*, sample::Index, test_runner::RngSeed};

use self::{
    damage::Damage,
    guards::{Case, SURROUNDINGS, cases},
    proxies::{Call, compile, passes},
};
use super::RejectedPolicies;
use crate::{
    objects::{self, Objects},
    sources::{
        last_valid::{Unreadable, ValidatedFiles},
        unopened,
    },
};

const FILE: &str = "guard.yaml";

/// Returns the files of a cluster after these versions of the guard's file.
fn after(case: &Case, versions: &[&str]) -> ValidatedFiles<Arc<Objects>> {
    let mut files = ValidatedFiles::default();
    let others = [("cluster.yaml", SURROUNDINGS), ("beside.yaml", &case.beside)];
    for (name, text) in others.into_iter().chain(versions.iter().map(|text| (FILE, *text))) {
        files.set(name, text.into(), objects::parse(name, text).map(Arc::new));
    }
    assert!(files.invalid().all(|(name, ..)| name == FILE), "{:?}", files.invalid_statuses());
    files
}

fn in_force(files: &ValidatedFiles<Arc<Objects>>) -> Files {
    RejectedPolicies::default().active(files, recover_policies)
}

fn is_reported(compiled: &Compiled) -> bool {
    compiled.findings.iter().any(|finding| finding.file == FILE)
}

fn denies_all(compiled: &Compiled) -> bool {
    compiled.findings.iter().any(|finding| finding.kind == Kind::DeniesAll)
}

fn analysis_tells_of_denial(case: &Case, damaged: &str) -> bool {
    let inputs = [SURROUNDINGS, &case.beside, damaged].into_iter().zip(["a", "b", FILE]);
    let inputs = inputs.map(|(text, name)| InputFile { name: name.into(), text: Ok(text.into()), is_found: true });
    let inputs = Vec::from_iter(inputs);
    let (messages, causes) = messages_and_causes(&inputs).unwrap();
    if messages.iter().any(|message| message.level == Level::Error && causes.get(message) == Some(&Cause::Denial)) {
        return true;
    }
    // Some guards deny without any damage. Of a refused file, the analysis names only the damage, and that denial follows
    // after the repair. The checks that ask for denials must still stop at the file.
    denies_all(&compile(in_force(&after(case, &[&case.text]))))
        && denials(&inputs, &[RunningPod::default()]).unwrap().messages.iter().any(|message| message.file == FILE)
}

/// Returns what is wrong with the outcome of a damaged text.
fn violation(case: &Case, damaged: &str, has_last_good: bool) -> Option<String> {
    let versions: Vec<_> = has_last_good.then_some(&*case.text).into_iter().chain([damaged]).collect();
    let files = after(case, &versions);
    let compiled = compile(in_force(&files));
    if let Some(proxy) = passes(&compiled, case.call) {
        return Some(format!("the call passes {proxy}"));
    }
    let is_refused = files.invalid().next().is_some();
    let is_unchanged = || compiled.resources == compile(in_force(&after(case, &[&case.text]))).resources;
    if !is_refused && !is_reported(&compiled) && !is_unchanged() {
        return Some("nothing is reported".into());
    }
    if is_refused && denies_all(&compiled) && !has_last_good && !analysis_tells_of_denial(case, damaged) {
        return Some("the analysis does not tell of the denial".into());
    }
    None
}

#[test]
fn each_guard_is_what_stops_its_call() {
    for case in cases() {
        assert_eq!(passes(&compile(in_force(&after(&case, &[&case.text]))), case.call), None, "{}", case.text);
        assert!(passes(&compile(in_force(&after(&case, &[&case.open]))), case.call).is_some(), "{}", case.text);
    }
}

#[test]
fn no_limit_opens_what_a_guard_protects() {
    // Aliases make this short text larger than its file may be.
    let paths = format!("&a /{}{}", "x".repeat(1000), ",*a".repeat(400));
    let large = format!(
        "{{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {{name: a}}, spec: [{paths}]}}"
    );
    for case in cases() {
        assert_eq!(violation(&case, &format!("{large}\n---\n{}", case.text), false), None, "{}", case.text);

        let mut too_long = after(&case, &[]);
        let partial_text = Some(policy_documents(&case.text).into());
        too_long.mark_unreadable(FILE, Unreadable { reason: "too long".into(), partial_text });
        assert_eq!(passes(&compile(in_force(&too_long)), case.call), None, "in a long file: {}", case.text);

        let mut files = in_force(&after(&case, &[&case.text]));
        let mut costly = Object::clone(&files[FILE][0]);
        costly.source.cost = Cost { bytes: 1 << 30, pattern_bytes: 0 };
        files.insert(FILE.into(), Arc::new([Arc::new(costly)].into_iter().collect()));
        let compiled = compile(files);
        assert!(passes(&compiled, case.call).is_none() && is_reported(&compiled), "in a full namespace: {}", case.text);
    }
}

#[test]
fn an_unreadable_file_in_the_folder_of_a_namespace_denies_no_other() {
    for (folder, is_denied) in [("shop.namespace/", true), ("blogs.namespace/", false)] {
        let mut files = ValidatedFiles::default();
        files.set(FILE, SURROUNDINGS.into(), objects::parse(FILE, SURROUNDINGS).map(Arc::new));
        files.mark_unreadable(folder, Unreadable { reason: "permission denied".into(), partial_text: None });
        let mut active = in_force(&files);
        unopened::deny(&mut active, &files);
        let compiled = compile(active);
        assert_eq!(passes(&compiled, Call::CART).is_none(), is_denied, "{folder}");
        assert!(compiled.findings.iter().any(|finding| finding.file == folder && finding.kind == Kind::DeniesAll));
    }
}

#[test]
fn a_missing_reference_opens_nothing() {
    for case in cases().iter().filter(|case| case.text.contains("referenced")) {
        assert_eq!(violation(case, &case.text.replacen("referenced", "missing", 1), true), None, "{}", case.text);
    }
}

proptest! {
    // `PROPTEST_CASES` tries more.
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn no_damage_opens_what_a_guard_protects(first: Index, damage in Damage::any(), has_last_good: bool) {
        let all = cases();
        for case in all.iter().cycle().skip(first.index(all.len())).take(4) {
            let damaged = damage.apply(&case.text);
            prop_assert_eq!(violation(case, &damaged, has_last_good), None, "\n{}", damaged);
        }
    }
}
