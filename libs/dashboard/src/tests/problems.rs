//! Each failure is named with its cause, and a mesh without one stays quiet.

use isthmus_mesh::{failover::window::latency_bucket, internal::certificate_fault::UNKNOWN_ROOT};

use super::sample::Sample;
use crate::{
    api::{
        overview::{ProblemKind, Situation},
        *,
    },
    summary::{
        Catalog, ClusterProblem, ClusterStatus, ClusterSummary, Counts, FlowCounts, FlowKey, FlowTable, Part, Peer,
    },
};

/// The clusters of the sample. The first has the dashboard.
const WEST: usize = 0;
const EAST: usize = 1;
const SERVICE: &str = "team-0/service-2";

/// Lets time pass, in which each cluster sends an edited summary every second.
pub(super) fn run(sample: &mut Sample, seconds: u64, edit: impl Fn(usize, &mut ClusterSummary)) -> Situation {
    for _ in 0..seconds {
        sample.now_ms += 1000;
        for from in 0..sample.names.len() {
            let mut summary = sample.summary(from);
            edit(from, &mut summary);
            sample.dashboard.receive(&sample.names[from], &summary.encode(), sample.now_ms).unwrap();
        }
        sample.dashboard.update(sample.membership.clone(), sample.now_ms);
    }
    sample.dashboard.overview(None).summary
}

fn unchanged(_: usize, _: &mut ClusterSummary) {}

fn status_of(cluster: usize, edit: impl Fn(&mut ClusterStatus)) -> impl Fn(usize, &mut ClusterSummary) {
    move |from, summary| {
        if from == cluster {
            let mut status = (*summary.status).clone();
            edit(&mut status);
            summary.status = Part::new(status);
        }
    }
}

fn east_from_west(edit: impl Fn(&mut Peer)) -> impl Fn(usize, &mut ClusterSummary) {
    status_of(WEST, move |status| edit(status.peers.get_mut(&"us-east-1".parse().unwrap()).unwrap()))
}

fn finding(kind: &str) -> LinkFinding {
    LinkFinding { kind: kind.into(), message: format!("{kind} on the way to us-east-1") }
}

/// Leaves as the only traffic 50 requests from the west to each of these clusters, with their latency and failures.
fn requests(flows: &[(&str, u64, u64)]) -> impl Fn(usize, &mut ClusterSummary) {
    move |from, summary| {
        let mut table = FlowTable::default();
        for (cluster, latency_ms, failed) in flows.iter().filter(|_| from == WEST) {
            let mut latency = vec![0; latency_bucket(std::time::Duration::from_millis(*latency_ms))];
            latency.push(50);
            let counts = Counts { latency, failed: *failed, ..Counts::default() };
            table.record(
                FlowCounts::new(FlowKey { caller: "edge/ingress", service: SERVICE, cluster }, &counts),
                || true,
            );
        }
        summary.traffic = Part::new(table.finish(5000));
        edit_catalog(summary, |catalog| catalog.entries.iter_mut().for_each(|entry| entry.policy.clear()));
    }
}

pub(super) fn edit_catalog(summary: &mut ClusterSummary, edit: impl FnOnce(&mut Catalog)) {
    let mut catalog = (*summary.catalog).clone();
    edit(&mut catalog);
    summary.catalog = Part::new(catalog);
}

fn both(
    first: impl Fn(usize, &mut ClusterSummary),
    second: impl Fn(usize, &mut ClusterSummary),
) -> impl Fn(usize, &mut ClusterSummary) {
    move |from, summary| {
        first(from, summary);
        second(from, summary);
    }
}

pub(super) fn kinds(situation: &Situation) -> Vec<ProblemKind> {
    situation.problems.iter().map(|problem| problem.kind).collect()
}

fn federation(sample: &mut Sample) -> &mut Federation {
    sample.membership.federation.as_mut().unwrap()
}

#[test]
fn a_mesh_that_starts_is_quiet() {
    let mut sample = Sample::new(3, 3);
    federation(&mut sample).quorum.reached = false;
    federation(&mut sample).members[EAST].connected = false;
    let starting = both(
        status_of(EAST, |status| status.gateways.clear()),
        east_from_west(|peer| {
            peer.link.findings = vec![finding("udpBlocked")];
            peer.link.loss_ratio = Some(0.5);
        }),
    );
    assert_eq!(run(&mut sample, 3, starting).problems, []);
    federation(&mut sample).quorum.reached = true;
    federation(&mut sample).members[EAST].connected = true;
    let only_tcp = east_from_west(|peer| peer.link.transport = "tcp".into());
    let situation = run(&mut sample, 15, only_tcp);
    assert_eq!((situation.headline.as_str(), situation.problems), ("All 3 clusters are healthy.", vec![]));
}

#[test]
fn a_busy_gateway_is_a_notice_that_suggests_lanes() {
    let busy = east_from_west(|peer| peer.link.findings = vec![finding("gatewayBusy")]);
    let situation = run(&mut Sample::new(3, 3), 4, busy);
    assert_eq!(kinds(&situation), [ProblemKind::GatewayBusy]);
    assert_eq!(situation.level, Level::Ok);
    assert!(situation.problems[0].remedy.contains("gateway.lanes=true"));
}

#[test]
fn a_gateway_that_waits_for_its_successor_is_a_notice() {
    let leaving = east_from_west(|peer| peer.link.findings = vec![finding("gatewayLeaving")]);
    let situation = run(&mut Sample::new(3, 3), 4, leaving);
    assert_eq!(kinds(&situation), [ProblemKind::GatewayLeaving]);
    assert_eq!(situation.level, Level::Ok);
}

#[test]
fn a_link_without_bbr_is_a_notice_in_a_healthy_mesh() {
    let without_bbr = east_from_west(|peer| peer.link.findings = vec![finding("noBbr")]);
    let situation = run(&mut Sample::new(3, 3), 4, without_bbr);
    assert_eq!(kinds(&situation), [ProblemKind::NoBbr]);
    assert_eq!(situation.level, Level::Ok);
    assert!(situation.problems[0].remedy.contains("modprobe tcp_bbr"));
}

#[test]
fn each_finding_of_a_gateway_is_a_problem_of_its_link_until_it_ends() {
    use ProblemKind::*;
    let mut sample = Sample::new(3, 3);
    for (name, kind) in [
        ("udpBlocked", UdpBlocked),
        ("udpThrottled", UdpThrottled),
        ("tcpBlocked", TcpBlocked),
        ("cannotDial", CannotDial),
        ("transit", Transit),
        ("flapping", Flapping),
        ("congested", Congested),
        ("stalledStreams", StalledStreams),
        ("roundTripRose", RoundTripRose),
        ("largePacketsLost", LargePacketsLost),
        ("ofALaterRelease", Other),
        ("addressChanged", Other),
    ] {
        let situation = run(&mut sample, 4, east_from_west(|peer| peer.link.findings = vec![finding(name)]));
        let condition = if kind == Congested { "full" } else { "degraded" };
        assert_eq!(situation.headline, format!("The link between us-east-1 and us-west-1 is {condition}."));
        let [problem] = &situation.problems[..] else { panic!("{situation:?}") };
        assert_eq!((problem.kind, &problem.text), (kind, &finding(name).message));
        assert_eq!(problem.seen_from, ["us-west-1"]);
        assert_eq!(run(&mut sample, 1, unchanged).level, Level::Ok);
    }
}

#[test]
fn a_blocked_link_blames_the_end_whose_other_links_are_blocked_too() {
    let names = Sample::new(3, 3).names.clone();
    let blamed = |blocked: &[[usize; 2]]| {
        let situation = run(&mut Sample::new(3, 3), 4, |from, summary| {
            let block = |status: &mut ClusterStatus| {
                for [_, to] in blocked.iter().filter(|[observer, _]| *observer == from) {
                    let message = format!("UDP to {} is blocked", names[*to]);
                    let finding = LinkFinding { kind: "udpBlocked".into(), message };
                    status.peers.get_mut(&names[*to]).unwrap().link.findings = vec![finding];
                }
            };
            status_of(from, block)(from, summary);
        });
        situation.problems
    };
    let [problem] = &blamed(&[[1, 0], [1, 2], [0, 1], [2, 1]])[..] else { panic!("one cluster is at fault") };
    assert_eq!(problem.text, "UDP to us-east-1 is blocked");
    assert!(problem.remedy.starts_with("in us-east-1, allow UDP"), "{problem:?}");
    assert_eq!(problem.seen_from.len(), 2);

    let [outbound] = &blamed(&[[1, 0], [1, 2]])[..] else { panic!("one cluster is at fault") };
    assert_eq!(outbound.cluster.as_deref(), Some("us-east-1"));
    assert!(outbound.text.starts_with("several links of us-east-1"), "{outbound:?}");
    assert_eq!(blamed(&[[0, 1], [1, 0]]).len(), 2, "a single link does not show which end is at fault");
}

#[test]
fn transit_is_no_problem_between_clusters_that_only_dial_out() {
    let mut sample = Sample::new(3, 3);
    sample.membership.members[..2].iter_mut().for_each(|member| member.gateways.clear());
    federation(&mut sample).members[EAST].connected = false;
    let transit = east_from_west(|peer| {
        peer.link.findings = vec![finding("transit")];
        peer.link.via = Some("eu-west-1".into());
    });
    assert_eq!(run(&mut sample, 12, transit).problems, []);
}

#[test]
fn findings_of_another_cluster_are_cut_to_their_limits() {
    let mut sample = Sample::new(3, 3);
    let long = LinkFinding { kind: "k".repeat(99), message: "\x1b[2J".repeat(500) };
    let situation = run(&mut sample, 4, east_from_west(|peer| peer.link.findings = vec![long.clone(); 50]));
    assert_eq!(situation.problems[0].text, " [2J".repeat(100));
    assert_eq!(sample.dashboard.overview(None).links[0].findings.len(), LinkFinding::MAX_PER_LINK);
}

#[test]
fn loss_is_named_unless_the_link_is_full() {
    let mut sample = Sample::new(3, 3);
    let lossy = || east_from_west(|peer| peer.link.loss_ratio = Some(0.3));
    assert_eq!(run(&mut sample, 6, lossy()).problems[0].text, "the link to us-east-1 loses 30 % of its packets");
    let full = east_from_west(|peer| peer.link.findings = vec![finding("congested")]);
    assert_eq!(kinds(&run(&mut sample, 6, both(lossy(), full))), [ProblemKind::Congested]);
}

#[test]
fn errors_are_blamed_on_the_cluster_only_if_its_link_is_sound() {
    let mut sample = Sample::new(3, 3);
    let errors = || requests(&[("us-east-1", 20, 15)]);
    let situation = run(&mut sample, 1, errors());
    assert_eq!(situation.headline, "team-0/service-2 is degraded.");
    assert_eq!(
        situation.problems[0].text,
        "us-east-1 answers 30 % errors for team-0/service-2; its requests stay there"
    );
    let flapping = east_from_west(|peer| peer.link.findings = vec![finding("flapping")]);
    assert_eq!(kinds(&run(&mut sample, 6, both(errors(), flapping))), [ProblemKind::Flapping]);
}

#[test]
fn a_few_failed_requests_raise_no_alarm_and_are_not_called_healthy() {
    let situation = run(&mut Sample::new(3, 3), 6, requests(&[("us-east-1", 20, 1)]));
    assert_eq!(
        (situation.level, situation.headline.as_str()),
        (Level::Ok, "All 3 clusters are up. 2 % of the requests fail.")
    );
}

#[test]
fn an_application_is_slow_against_its_past_or_another_cluster_but_not_by_distance() {
    let slow = || requests(&[("us-east-1", 2040, 0)]);
    let mut sample = Sample::new(3, 3);
    assert_eq!(run(&mut sample, 20, slow()).problems, [], "it has never been faster");
    let compared = run(&mut sample, 1, requests(&[("us-east-1", 2040, 0), ("eu-west-1", 40, 0)]));
    assert!(compared.problems[0].text.contains("over 2 s, and eu-west-1 takes 40 ms"), "{compared:?}");

    let mut sample = Sample::new(3, 3);
    run(&mut sample, 10, requests(&[("us-east-1", 40, 0)]));
    let situation = run(&mut sample, 120, slow());
    assert_eq!(situation.headline, "team-0/service-2 is slow.");
    assert!(situation.problems[0].text.contains("slow in us-east-1: most requests take over 2 s, and it usually"));
    let far = east_from_west(|peer| peer.link.rtt_ms = Some(700.0));
    assert_eq!(run(&mut sample, 1, both(slow(), far)).problems, []);
}

#[test]
fn a_member_that_stands_still_is_named_and_one_that_catches_up_is_not() {
    let mut sample = Sample::new(3, 3);
    federation(&mut sample).revision = 900;
    federation(&mut sample).members[WEST].applied = Some(900);
    for applied in 0..4 {
        federation(&mut sample).members[EAST].applied = Some(applied);
        assert_eq!(run(&mut sample, 5, unchanged).problems, []);
    }
    let situation = run(&mut sample, 6, unchanged);
    assert_eq!(situation.headline, "us-east-1 is not replicating.");
    assert!(situation.problems[0].text.ends_with("it stays at entry 3 of 900"), "{situation:?}");
}

#[test]
fn a_missing_session_and_a_lost_quorum_are_named() {
    let mut sample = Sample::new(3, 3);
    federation(&mut sample).members[EAST].connected = false;
    federation(&mut sample).quorum.reached = false;
    assert_eq!(kinds(&run(&mut sample, 11, unchanged)), [ProblemKind::NotReplicating, ProblemKind::NoQuorum]);
}

#[test]
fn a_cluster_that_has_moved_does_not_call_the_other_one_down() {
    let mut sample = Sample::new(2, 3);
    let moved = || status_of(WEST, |status| status.former_addresses = vec!["old.mesh.test:15443".into()]);
    assert_eq!(run(&mut sample, 5, moved()).problems, [], "the other cluster still has a path");
    sample.seen = [((WEST, EAST), Health::Down)].into();
    let situation = run(&mut sample, 1, moved());
    assert_eq!(situation.headline, "The address of us-west-1 has changed, and it has lost the other clusters.");
    assert!(situation.problems[0].remedy.contains("`isthmus cluster address us-west-1 us-west-1.mesh.test:15443`"));
}

#[test]
fn an_unknown_root_names_the_cluster_whose_certificate_it_is() {
    let mut sample = Sample::new(3, 3);
    sample.seen = [((WEST, EAST), Health::Down)].into();
    for (domain, kind) in [("us-east-1", ProblemKind::Reinstalled), ("us-west-1", ProblemKind::NoPath)] {
        let refused = east_from_west(|peer| peer.why = format!("no path (it {UNKNOWN_ROOT} {domain}.mesh.test)"));
        assert_eq!(kinds(&run(&mut sample, 1, refused)), [kind]);
    }
}

#[test]
fn a_full_disk_and_a_missing_gateway_are_named() {
    let mut sample = Sample::new(3, 3);
    let stopped = east_from_west(|peer| peer.member_error = "No space left on device (os error 28)".into());
    assert!(run(&mut sample, 1, stopped).problems[0].text.starts_with("the disk of us-east-1 is full"));
    let restarting = status_of(EAST, |status| status.member_error = "Input/output error".into());
    assert!(run(&mut sample, 1, restarting).problems[0].text.ends_with("us-east-1 has stopped: Input/output error"));
    let broken = status_of(EAST, |status| {
        status.disk_full = true;
        status.gateways.clear();
    });
    let situation = run(&mut sample, 6, broken);
    assert_eq!(kinds(&situation), [ProblemKind::DiskFull, ProblemKind::NoGateway]);
    assert_eq!(situation.headline, "us-east-1 is degraded.");
}

#[test]
fn exports_with_different_ports_are_named() {
    let ports = |from, summary: &mut ClusterSummary| {
        edit_catalog(summary, |catalog| catalog.entries[2].ports = vec![if from == EAST { 8090 } else { 8080 }]);
    };
    assert_eq!(
        run(&mut Sample::new(3, 3), 11, ports).problems[0].text,
        "team-0/service-2 is exported with different ports: 8080 in us-west-1, but 8090 in us-east-1"
    );
}

#[test]
fn a_single_voter_is_counted_and_is_listed_only_without_a_quorum() {
    for (clusters, expected) in [(1, vec![]), (2, vec![ProblemKind::SingleVoter])] {
        let mut sample = Sample::new(clusters, 3);
        federation(&mut sample).quorum.voters = 1;
        federation(&mut sample).members[WEST].role = MemberRole::Leader;
        let situation = run(&mut sample, 15, unchanged);
        assert_eq!((situation.level, kinds(&situation)), (Level::Ok, vec![]));
        assert_eq!(Vec::from_iter(sample.dashboard.problems().map(|problem| problem.kind)), expected);
        federation(&mut sample).quorum.reached = false;
        assert_eq!(kinds(&run(&mut sample, 15, unchanged))[1..], expected);
    }
}

#[test]
fn an_authority_is_a_warning_in_the_last_quarter_of_its_life_and_is_named_when_it_has_expired() {
    let mut sample = Sample::new(3, 3);
    let start_ms = sample.now_ms;
    let short_lived = |from: usize, summary: &mut ClusterSummary| {
        if from == EAST {
            let mut trust = (*summary.trust).clone();
            trust.domain.roots[0].not_before_ms = start_ms;
            trust.domain.roots[0].not_after_ms = start_ms + 9000;
            summary.trust = Part::new(trust);
        }
    };
    let early = run(&mut sample, 5, short_lived);
    assert_eq!((early.level, kinds(&early)), (Level::Ok, vec![]));
    assert_eq!(run(&mut sample, 2, short_lived).headline, "us-east-1 has a certificate authority that expires soon.");
    assert_eq!(run(&mut sample, 2, short_lived).headline, "us-east-1 has an expired certificate authority.");
}

#[test]
fn what_another_cluster_reports_is_listed_with_its_source_and_cannot_claim_any_kind() {
    let reporting = |kind: ProblemKind| {
        let problem = ClusterProblem { kind, cluster: Some("eu-west-1".into()), ..ClusterProblem::default() };
        run(&mut Sample::new(3, 3), 1, status_of(EAST, move |status| status.problems = vec![problem.clone()]))
    };
    let copied = reporting(ProblemKind::Copied);
    assert_eq!(copied.headline, "eu-west-1 is running twice.");
    assert_eq!(copied.problems[0].seen_from, ["us-east-1"]);
    assert_eq!(kinds(&reporting(ProblemKind::AuthorityExpired)), [ProblemKind::Degraded]);
}

#[test]
fn the_faults_of_an_authority_are_one_problem_beside_a_full_list_and_end_with_their_report() {
    let reporting = |reasons: &[&str]| {
        let mut problems = vec![ClusterProblem { kind: ProblemKind::Copied, ..ClusterProblem::default() }; 9];
        problems.extend(reasons.iter().map(|reason| ClusterProblem::authority_fault((*reason).into())));
        ClusterProblem::limit(&mut problems);
        // With a fixed uptime, only the part with the faults differs between the summaries.
        status_of(EAST, move |status| {
            status.uptime_ms = 60_000;
            status.peers.values_mut().for_each(|peer| peer.since_ms = 0);
            status.problems.clone_from(&problems);
        })
    };
    let mut sample = Sample::new(3, 3);
    let situation = run(&mut sample, 2, reporting(&["a key is wrong", "a list has expired"]));
    assert_eq!(kinds(&situation), [ProblemKind::Copied, ProblemKind::AuthorityRefused]);
    assert_eq!(situation.problems[1].text, "in us-east-1, a key is wrong; also, a list has expired");
    assert_eq!(kinds(&run(&mut sample, 1, reporting(&[]))), [ProblemKind::Copied]);
}

#[test]
fn a_switchover_is_a_problem_once_it_lasts() {
    let held = || {
        let service = Some("shop/db".to_owned());
        let problem = ClusterProblem { kind: ProblemKind::NoActiveCluster, service, ..ClusterProblem::default() };
        status_of(EAST, move |status| status.problems = vec![problem.clone()])
    };
    let mut sample = Sample::new(3, 3);
    assert!(run(&mut sample, 1, held()).problems.is_empty());
    assert_eq!(run(&mut sample, 4, held()).headline, "shop/db is served by no cluster.");
}

#[test]
fn an_unfinished_switchover_stays_a_problem_when_it_reaches_the_new_cluster() {
    let waiting_for = |cluster: &str| {
        let (service, cluster) = (Some("shop/db".to_owned()), Some(cluster.to_owned()));
        let kind = ProblemKind::NoActiveCluster;
        let problem = ClusterProblem { kind, service, cluster, ..ClusterProblem::default() };
        status_of(EAST, move |status| status.problems = vec![problem.clone()])
    };
    let mut sample = Sample::new(3, 3);
    let closing = run(&mut sample, 5, waiting_for("us-east-1"));

    let holding = run(&mut sample, 1, waiting_for("us-west-1"));

    assert_eq!(kinds(&holding), [ProblemKind::NoActiveCluster]);
    assert_eq!(holding.problems[0].cluster.as_deref(), Some("us-west-1"));
    assert_eq!(holding.problems[0].since_ms, closing.problems[0].since_ms);
}

#[test]
fn a_second_writer_comes_before_every_other_problem() {
    let problem = |kind| ClusterProblem { kind, service: Some("shop/db".to_owned()), ..ClusterProblem::default() };
    let mut problems = vec![problem(ProblemKind::Copied); 8];
    problems.push(problem(ProblemKind::StandbyOpen));
    ClusterProblem::limit(&mut problems);
    let mut sample = Sample::new(3, 3);
    let situation = run(&mut sample, 5, status_of(EAST, move |status| status.problems.clone_from(&problems)));
    assert_eq!(situation.headline, "shop/db has a standby that may accept writes.");
    assert_eq!(situation.level, crate::api::Level::Critical);
    assert_eq!(kinds(&situation), [ProblemKind::StandbyOpen, ProblemKind::Copied]);
}

#[test]
fn a_control_plane_with_heartbeats_and_without_summaries_is_not_healthy() {
    let mut sample = Sample::new(2, 3);
    run(&mut sample, 1, unchanged);
    for _ in 0..7 {
        sample.now_ms += 5000;
        let summary = sample.summary(WEST);
        sample.dashboard.insert_summary(&sample.names[WEST], summary, sample.now_ms);
        sample.dashboard.update(sample.membership.clone(), sample.now_ms);
    }
    assert_eq!(kinds(&sample.dashboard.overview(None).summary), [ProblemKind::Degraded]);
}

#[test]
fn a_degraded_cluster_has_its_reason_from_the_first_second_and_only_once() {
    let blind = || {
        east_from_west(|peer| {
            peer.health = Health::Degraded;
            peer.why = "no heartbeats arrive".into();
        })
    };
    let mut sample = Sample::new(3, 3);
    let at_once = run(&mut sample, 1, blind());
    assert_eq!(at_once.headline, "us-east-1 is degraded.");
    assert_eq!(at_once.detail, "us-east-1: no heartbeats arrive. No service is failing.");
    let later = run(&mut sample, 4, blind());
    assert_eq!(later.detail, "No service is failing.");
    assert_eq!(later.problems[0].text, "us-east-1: no heartbeats arrive");
}

#[test]
fn a_forecast_lists_a_service_of_the_system_only_if_it_is_exported_or_called() {
    let mut sample = Sample::new(3, 3);
    let system = ["isthmus-system/isthmus-control", "kube-system/kube-dns", "default/kubernetes"];
    sample.services.extend(system.into_iter().chain(["isthmus-system/exported", "default/idle"]).map(String::from));
    sample.services[2] = "kube-system/called".into();
    run(&mut sample, 6, |_, summary| {
        edit_catalog(summary, |catalog| {
            let own = catalog.entries.iter_mut().filter(|entry| entry.service != "isthmus-system/exported");
            own.for_each(|entry| entry.exported_to.clear());
        });
        let mut table = FlowTable::default();
        let key = FlowKey { caller: "edge/ingress", service: "kube-system/called", cluster: "us-west-1" };
        table.record(FlowCounts::new(key, &Counts { latency: vec![50], ..Counts::default() }), || true);
        summary.traffic = Part::new(table.finish(5000));
    });
    for scenario in ["down", "drained"] {
        let scenario = serde_json::from_value(serde_json::json!({ scenario: "us-east-1" })).unwrap();
        let routes = serde_json::to_string(&sample.dashboard.forecast(&scenario).unwrap().routes).unwrap();
        assert!(system.iter().all(|service| !routes.contains(service)), "{routes}");
        let others = ["isthmus-system/exported", "kube-system/called", "default/idle"];
        assert!(others.iter().all(|service| routes.contains(service)), "{routes}");
    }
}
