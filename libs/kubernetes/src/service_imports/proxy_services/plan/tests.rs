//! Tests of the plan. A map takes the place of the API server.

use isthmus_config::compile::ServiceImport;

use super::*;
use crate::service_imports::fixtures::{cluster_set_ip, headless, imports, name, settings};

struct Cluster {
    plan: Plan,
    services: BTreeMap<Target, Listeners>,
    now: Instant,
}

impl Cluster {
    fn new(max_services: usize) -> Self {
        let plan = Plan::new(&settings(Some(max_services)));
        Self { plan, services: BTreeMap::new(), now: Instant::now() }
    }

    /// Runs all jobs, and returns them as text.
    fn settle(&mut self) -> Vec<String> {
        let mut requests = vec![];
        while let Some(Job { target, listeners }) = self.plan.next_job(self.now) {
            let outcome = if let Some(listeners) = listeners {
                requests.push(format!("write {target}"));
                self.services.insert(target.clone(), listeners);
                Outcome::Written("1".into())
            } else {
                requests.push(format!("delete {target}"));
                self.services.remove(&target);
                Outcome::Deleted
            };
            self.plan.finish(&target, outcome, self.now);
        }
        requests
    }

    fn follow<const N: usize>(&mut self, all: [(&str, ServiceImport); N]) -> Vec<String> {
        self.plan.follow(imports(all), self.now);
        self.settle()
    }

    fn resync_after(&mut self, time: Duration) -> Vec<String> {
        self.now += time;
        let listed =
            |(target, listeners): (Target, Listeners)| Listed { target: Some(target), listeners, version: "1".into() };
        self.plan.on_listed(self.services.clone().into_iter().map(listed).collect(), self.now);
        self.settle()
    }

    fn elect<const N: usize>(&mut self, max_services: Option<usize>, all: [(&str, ServiceImport); N]) -> Vec<String> {
        self.plan = Plan::new(&settings(max_services));
        self.plan.follow(imports(all), self.now);
        self.resync_after(Duration::ZERO)
    }

    fn problem(&self, import: &str) -> Option<&str> {
        self.plan.problems().get(&name(import)).map(|problem| problem.as_str())
    }
}

#[test]
fn a_pod_keeps_its_service_for_ten_minutes_while_its_import_exists() {
    let mut cluster = Cluster::new(10);
    assert_eq!(cluster.follow([("shop/db", headless(3))]).len(), 3);
    assert!(cluster.follow([("shop/db", headless(1))]).is_empty());
    assert!(cluster.resync_after(LINGER / 2).is_empty());
    assert!(cluster.follow([("shop/db", headless(2))]).is_empty(), "a pod that comes back costs no write");
    assert_eq!(cluster.resync_after(LINGER / 2), ["delete pod db-2.west of shop/db"]);
    cluster.follow([("shop/db", headless(1))]);
    assert_eq!(cluster.follow([]).len(), 2);
    assert!(cluster.services.is_empty() && cluster.plan.slots.is_empty() && cluster.plan.claims.is_empty());
}

#[test]
fn a_whole_import_takes_the_place_of_a_pod_but_not_of_another_import() {
    let mut cluster = Cluster::new(2);
    cluster.follow([("shop/db", headless(3))]);
    assert!(cluster.problem("shop/db").unwrap().contains("clusterProxy.maxServices"));
    let requests = cluster.follow([("shop/db", headless(3)), ("shop/web", cluster_set_ip())]);
    assert_eq!(requests, ["delete pod db-0.west of shop/db", "write shop/web"]);
    cluster.follow([("shop/web", cluster_set_ip()), ("shop/x", cluster_set_ip())]);
    assert_eq!(cluster.problem("shop/db"), None);
    assert!(cluster.follow(["shop/a", "shop/web", "shop/x"].map(|name| (name, cluster_set_ip()))).is_empty());
    assert!(cluster.problem("shop/a").is_some());
    let requests = cluster.follow(["shop/a", "shop/web"].map(|name| (name, cluster_set_ip())));
    assert_eq!(requests, ["delete shop/x", "write shop/a"]);
    assert!(cluster.plan.problems().is_empty());
}

#[test]
fn a_new_leader_keeps_the_services_and_their_numbers() {
    let mut cluster = Cluster::new(1);
    cluster.follow([("shop/web", cluster_set_ip())]);
    let numbers = cluster.services.values_mut().flat_map(BTreeMap::values_mut);
    numbers.zip(20_000..).for_each(|(number, other)| *number = other);
    let before = cluster.services.clone();
    cluster.elect(Some(1), ["shop/a", "shop/web"].map(|name| (name, cluster_set_ip())));
    assert_eq!(cluster.services, before);
    assert!(cluster.resync_after(LINGER).is_empty());
}

#[test]
fn a_number_that_two_services_have_stays_with_the_first() {
    let both = || ["shop/a", "shop/b"].map(|name| (name, cluster_set_ip()));
    let mut cluster = Cluster::new(10);
    cluster.follow(both());
    let of_first = cluster.services[&Target::whole(&name("shop/a"))].clone();
    cluster.services.insert(Target::whole(&name("shop/b")), of_first.clone());
    cluster.elect(Some(10), both());
    assert_eq!(cluster.services[&Target::whole(&name("shop/a"))], of_first);
    assert_eq!(BTreeSet::from_iter(cluster.services.values().flat_map(BTreeMap::values)).len(), 4);
}

#[test]
fn a_lower_limit_deletes_pods_first_and_no_proxy_deletes_all() {
    let all = || [("shop/db", headless(2)), ("shop/web", cluster_set_ip())];
    let mut cluster = Cluster::new(10);
    cluster.follow(all());
    cluster.elect(Some(1), all());
    assert_eq!(Vec::from_iter(cluster.services.keys().map(Target::to_string)), ["shop/web"]);
    assert_eq!(cluster.elect(None, all()), ["delete shop/web"]);
    assert!(cluster.plan.problems().is_empty());
}

#[test]
fn a_service_that_others_delete_comes_back_with_its_numbers() {
    let mut cluster = Cluster::new(10);
    cluster.follow([("shop/web", cluster_set_ip())]);
    let before = std::mem::take(&mut cluster.services);
    cluster.resync_after(Duration::ZERO);
    assert_eq!(cluster.services, before);
}

#[test]
fn an_import_that_comes_back_during_the_deletion_gets_its_service_again() {
    let mut cluster = Cluster::new(10);
    cluster.follow([("shop/web", cluster_set_ip())]);
    cluster.plan.follow(Imports::default(), cluster.now);
    let deletion = cluster.plan.next_job(cluster.now).unwrap();
    assert!(cluster.follow([("shop/web", cluster_set_ip())]).is_empty());
    cluster.plan.finish(&deletion.target, Outcome::Deleted, cluster.now);
    assert_eq!(cluster.settle(), ["write shop/web"]);
}
