//! Tests of what is written into the ConfigMaps of CoreDNS, and of what is removed from them.

use proptest::prelude::*;

use super::{
    files::{Plan, Refusal},
    *,
};

const COREFILE: &str = "\
# clusterset.local { is only a comment
.:53 {
    errors
    kubernetes cluster.local in-addr.arpa {
       pods insecure # }
    }
    template IN A example {
       answer \"{{ .Name }} 60 IN A 192.0.2.1 # }\"
    }
    forward . /etc/resolv.conf
    reload
}
import /etc/coredns/custom/*.server
";
const BLOCK: &str = "\
# BEGIN isthmus: control writes this block, and reverts changes to it
clusterset.local:53 {
    errors
    cache {
        success 9984 5 0
        denial 9984 1 0
    }
    forward . 10.96.0.53
}
# END isthmus
";
const OTHER: &str = "example.com:53 {\n    forward . 192.0.2.53\n}\n";

fn config_map(name: &str, data: Value) -> Value {
    json!({ "metadata": { "name": name, "resourceVersion": "7" }, "data": data })
}

fn plan_of(config: &CorednsConfig, config_maps: &[Value]) -> Plan {
    Files::new(config, config_maps).plan([10, 96, 0, 53].into())
}

fn plan(corefile: &str) -> Plan {
    plan_of(&CorednsConfig::default(), &[config_map("coredns", json!({ "Corefile": corefile }))])
}

/// Returns the Corefile after control's run.
fn written(corefile: &str) -> String {
    plan(corefile).changes.remove("Corefile").map_or_else(|| corefile.to_owned(), Option::unwrap)
}

fn custom() -> CorednsConfig {
    CorednsConfig { config_map: "coredns-custom".into(), key: "isthmus.server".into(), ..CorednsConfig::default() }
}

#[test]
fn options_of_a_later_version_are_written_only_if_every_pod_has_that_version() {
    let config = CorednsConfig::default();
    for (images, serves_stale) in [
        (vec!["example.com:5000/coredns:v1.11.1-eksbuild.4", "coredns:1.10.0@sha256:0"], true),
        (vec!["coredns:1.11.1", "coredns:1.8.4"], false),
        (vec!["coredns:1.11.1", "coredns@sha256:0"], false),
        (vec!["coredns:1"], false),
        (vec![], false),
    ] {
        let pod = |image| json!({ "spec": { "containers": [{ "name": "coredns", "image": image }] } });
        let pods = Pods::new(images.iter().map(pod).collect());
        let lines = Files::new(&config, &[]).read_by(&pods).lines_to_add([10, 96, 0, 53].into());
        assert_eq!(lines.contains("serve_stale"), serves_stale, "{images:?}");
    }
}

#[test]
fn a_changed_block_is_on_trial_and_a_withdrawn_block_stays_away_until_its_comment_is_deleted() {
    let stage = |corefile: &str| {
        let config_maps = [config_map("coredns", json!({ "Corefile": corefile }))];
        Files::new(&CorednsConfig::default(), &config_maps).stage_for([10, 96, 0, 53].into())
    };
    let confirmed = written(COREFILE);
    assert_eq!(stage(COREFILE), Stage::Trial);
    assert_eq!(stage(&confirmed), Stage::Confirmed);
    assert_eq!(stage(&confirmed.replace("10.96.0.53", "10.96.0.9")), Stage::Trial);
    let withdrawn = block::with_block(&confirmed, &[], Stage::Withdrawn.comment());
    assert_eq!(stage(&withdrawn), Stage::Withdrawn);
    assert!(withdrawn.strip_prefix(COREFILE).unwrap().lines().all(|line| line.starts_with('#')));
    assert_eq!(block::without_block(&withdrawn), COREFILE);
    assert_eq!(stage(&format!("{COREFILE}# END isthmus\n")), Stage::Trial);
}

#[test]
fn a_withdrawn_block_is_tried_again_once_another_image_is_rolled_out() {
    let config = CorednsConfig::default();
    let address = IpAddr::from([10, 96, 0, 53]);
    let pod = |image: &str, ready: bool| {
        json!({
            "spec": { "containers": [{ "name": "coredns", "image": image }] },
            "status": { "containerStatuses": [{ "name": "coredns", "ready": ready }] },
        })
    };
    let before = [config_map("coredns", json!({ "Corefile": written(COREFILE) }))];
    let failed = Files::new(&config, &before).read_by(&Pods::new(vec![pod("old", false)]));
    let after = [config_map("coredns", json!(failed.plan_at(address, Stage::Withdrawn).changes))];
    assert!(Files::new(&config, &after).sources().is_empty());
    for (pods, stage) in [
        (vec![], Stage::Withdrawn),
        (vec![pod("old", true), pod("old", true)], Stage::Withdrawn),
        (vec![pod("old", true), pod("new", true)], Stage::Withdrawn),
        (vec![pod("new", false)], Stage::Withdrawn),
        (vec![pod("new", true)], Stage::Trial),
    ] {
        let pods = Pods::new(pods);
        assert_eq!(Files::new(&config, &after).read_by(&pods).stage_for(address), stage, "{pods:?}");
    }
}

#[test]
fn the_block_is_added_once_and_its_removal_restores_every_byte() {
    assert_eq!(written(COREFILE), format!("{COREFILE}{BLOCK}"));
    let crlf = COREFILE.replace('\n', "\r\n");
    assert_eq!(written(&crlf), format!("{COREFILE}{BLOCK}").replace('\n', "\r\n"));
    for original in [COREFILE, COREFILE.trim_end(), &crlf, crlf.trim_end(), ".:53 {\n} # the end", ".:53 {\n}\n\n\n"] {
        let new = written(original);
        assert!(new.starts_with(original) && new.contains("\nclusterset.local:53 {"), "{new}");
        assert_eq!(plan(&new), Plan { changes: Changes::new(), refusal: None }, "{new}");
        assert_eq!(block::without_block(&new), original);
    }
}

#[test]
fn a_changed_or_damaged_block_is_restored_in_its_place() {
    let without_first_line = BLOCK.split_once('\n').unwrap().1;
    for damaged in [
        BLOCK.replace("10.96.0.53", "10.96.0.99"),
        BLOCK.replace("# END isthmus\n", ""),
        without_first_line.to_owned(),
        BLOCK.replace("    }\n", ""),
        BLOCK.replace("    }\n", "}\n}\n"),
        BLOCK.repeat(2),
        "# BEGIN isthmus\n".to_owned(),
    ] {
        let text = format!("{COREFILE}{damaged}{OTHER}");
        assert_eq!(written(&text), format!("{COREFILE}{BLOCK}{OTHER}"), "{damaged}");
        assert_eq!(block::without_block(&text), format!("{COREFILE}{OTHER}"), "{damaged}");
    }
}

#[test]
fn what_others_wrote_around_the_comments_stays() {
    let between = BLOCK.replace("# END", &format!("{OTHER}# END"));
    assert_eq!(written(&format!("{COREFILE}{between}")), format!("{COREFILE}{BLOCK}{OTHER}"));
    let stray = COREFILE.replace("    reload\n", "    # END isthmus\n    reload\n");
    assert_eq!(written(&stray), format!("{COREFILE}{BLOCK}"));
}

#[test]
fn the_block_gives_way_to_whatever_else_serves_the_zone() {
    let in_root = |directive: &str| COREFILE.replace("    reload\n", &format!("    {directive}\n"));
    for served in [
        format!("{COREFILE}clusterset.local:53 {{\n    forward . 10.0.0.9\n}}\n"),
        format!("{COREFILE}a.example,\ndns://ClusterSet.Local. {{ whoami }}\n"),
        format!("{COREFILE}svc.clusterset.local {{\n}}\n"),
        in_root("multicluster clusterset.local"),
        in_root("multicluster"),
        in_root("forward clusterset.local 10.0.0.9"),
        COREFILE.replace("pods insecure", "multicluster clusterset.local"),
    ] {
        let refusal = Refusal::Served("Corefile of ConfigMap kube-system/coredns".into());
        assert_eq!(plan(&served), Plan { changes: Changes::new(), refusal: Some(refusal) }, "{served}");
        assert_eq!(written(&format!("{served}{BLOCK}")), served);
    }
    assert_eq!(plan(&in_root("multicluster other.local")).refusal, None);
}

#[test]
fn the_block_listens_where_the_names_of_the_cluster_are_served() {
    let header = |key: &str| written(&COREFILE.replace(".:53", key));
    assert!(header(".:5353").contains("\nclusterset.local:5353 {\n"));
    assert!(header("tls://.:853 dns://.:{$PORT}").contains("\nclusterset.local:{$PORT} {\n"));
    assert!(header(".").contains("\nclusterset.local {\n"));
    let bound = |bind: &str| COREFILE.replace("    errors\n", bind);
    assert!(written(&bound("bind 10.0.0.1 ::1\n")).contains("clusterset.local:53 {\n    bind 10.0.0.1 ::1\n"));
    assert!(matches!(plan(&bound("bind lo {\nexcept ::1\n}\n")).refusal, Some(Refusal::Bind(_))));
}

#[test]
fn nothing_is_written_into_a_file_that_is_missing_or_not_understood() {
    for text in [".:53 {\n", ".:53\nerrors\nkubernetes {\n}\n", ". {\n}\n}\n", ". {\n log \"a\n}\n"] {
        let Plan { changes, refusal } = plan(text);
        assert!(changes.is_empty() && matches!(refusal, Some(Refusal::Unreadable(_))), "{text}");
    }
    let Plan { changes, refusal } = plan_of(&CorednsConfig::default(), &[]);
    assert!(changes.is_empty() && matches!(refusal, Some(Refusal::Missing(_))));
    let config = CorednsConfig { key: "a.override".into(), ..custom() };
    assert!(matches!(plan_of(&config, &[]).refusal, Some(Refusal::Override(_))));
}

#[test]
fn an_imported_file_is_created_moved_and_deleted() {
    let main = config_map("coredns", json!({ "Corefile": COREFILE, "NodeHosts": "10.0.0.1 node\n" }));
    let created = Changes::from([("isthmus.server".into(), Some(BLOCK.into()))]);
    assert_eq!(plan_of(&custom(), std::slice::from_ref(&main)).changes, created);
    let old = config_map("coredns-custom", json!({ "old.server": BLOCK, "log.override": "log\n" }));
    let moved = plan_of(&custom(), &[main.clone(), old.clone()]).changes;
    let data = json!({ "isthmus.server": BLOCK, "old.server": null });
    assert_eq!(merge_patch(&old, &moved), json!({ "metadata": { "resourceVersion": "7" }, "data": data }));
    // The block in the other ConfigMap has to go first.
    assert!(matches!(plan_of(&CorednsConfig::default(), &[main, old]).refusal, Some(Refusal::Served(_))));
}

proptest! {
    #[test]
    fn a_second_run_changes_nothing(pieces in prop::collection::vec(prop::sample::select(vec![
        COREFILE, BLOCK, OTHER, "# BEGIN isthmus\n", "# END isthmus\n", "# é\n", "\n",
    ]), 0..8)) {
        let once = written(&pieces.concat());
        prop_assert!(syntax::parse(&once).is_some());
        prop_assert_eq!(once.matches("\nclusterset.local").count(), 1);
        prop_assert_eq!(written(&once), once);
    }
}
