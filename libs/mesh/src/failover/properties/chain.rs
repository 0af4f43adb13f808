//! Simulates the whole decision for one service in one importing cluster, in virtual time.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    failover::{
        TICK,
        steering::{Signals, Steering, TierDecision, traffic_split},
        tiers::{self, Exporter, TierList, properties},
        window::{RequestStats, Window},
    },
    failover_policy::FailoverPolicy,
    model::{
        ClusterHealth, Endpoint, EndpointState, Endpoints, Failover, FailoverCluster, FailoverTier, Group,
        RemoteCluster,
    },
    name::{ClusterName, Locality, ServiceName},
    request::priority::{Inputs, PriorityList},
};

/// The local cluster, then remote ones.
pub(super) const NAMES: [&str; 5] = ["own", "a", "b", "c", "d"];
pub(super) const REGIONS: [&str; 3] = ["east", "west", "@SameAsImporter@"];
/// The number of endpoints of each cluster.
pub(super) const TOTAL: u32 = 4;
/// The number of requests to each cluster in a tick.
pub(super) const REQUESTS: u64 = 40;

pub(super) fn name(index: usize) -> ClusterName {
    NAMES[index].parse().unwrap()
}

pub(super) fn region(index: usize) -> &'static str {
    REGIONS[index % 2]
}

/// The observations of a cluster in a tick.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observed {
    pub(super) healthy: u32,
    /// Of [`REQUESTS`].
    pub(super) errors: u64,
    pub(super) millis: u64,
    pub(super) failed_over: bool,
    pub(super) operations: f64,
}

/// The result of a tick.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Outcome {
    pub(super) tier_list: TierList,
    pub(super) tiers: Vec<TierDecision>,
    pub(super) traffic_split: BTreeMap<ClusterName, f64>,
    pub(super) priorities: PriorityList,
}

/// One service in one importing cluster.
pub(super) struct Chain<'a> {
    pub(super) policy: &'a FailoverPolicy,
    pub(super) pins: &'a [ClusterName],
    pub(super) steering: Steering,
    pub(super) windows: Vec<Window>,
    pub(super) now: Duration,
}

impl<'a> Chain<'a> {
    pub(super) fn new((policy, pins): &'a (FailoverPolicy, Vec<ClusterName>)) -> Self {
        let (steering, now) = Default::default();
        Self { policy, pins, steering, windows: vec![Window::default(); NAMES.len()], now }
    }

    pub(super) fn tick(&mut self, observed: &[Observed]) -> Outcome {
        self.now += TICK;
        for (window, observed) in self.windows.iter_mut().zip(observed) {
            let mut stats = RequestStats::default();
            (0..REQUESTS).for_each(|nth| stats.record(nth < observed.errors, Duration::from_millis(observed.millis)));
            window.add(self.now, &stats);
        }
        let tier_list = self.tier_list(observed);
        let tiers = self.steering.decide(self.now, &tier_list, self.policy, |cluster| {
            let index = NAMES.iter().position(|name| *name == cluster.as_str()).unwrap();
            let health = if observed[index].failed_over { ClusterHealth::Down } else { ClusterHealth::Healthy };
            Signals {
                failed_over: observed[index].failed_over,
                health: (health, ""),
                stable_time: crate::failover::STABLE_TIME,
                operations: (observed[index].operations, ""),
                window: &self.windows[index],
            }
        });
        let split = traffic_split(&tiers, self.policy.when_nothing_healthy);
        let priorities = self.priorities(&tiers, observed);
        Outcome { tier_list, tiers, traffic_split: split, priorities }
    }

    pub(super) fn tier_list(&self, observed: &[Observed]) -> TierList {
        let exporter = |(index, observed): (usize, &Observed)| Exporter {
            name: name(index),
            properties: properties(&name(index), region(index), &BTreeMap::new()),
            rtt_us: 20_000 * index as u64,
            healthy: observed.healthy,
            total: TOTAL,
            capacity: None,
        };
        let exporters: Vec<_> = observed.iter().enumerate().map(exporter).collect();
        let properties = &exporters[0].properties;
        tiers::build(&tiers::Inputs {
            policy: self.policy,
            importer: &name(0),
            properties,
            exporters: &exporters,
            pins: self.pins,
        })
    }

    /// Builds the priorities as a sidecar does.
    pub(super) fn priorities(&self, tiers: &[TierDecision], observed: &[Observed]) -> PriorityList {
        let service = ServiceName::new("shop", "cart").unwrap();
        let tier = |tier: &TierDecision| FailoverTier {
            name: String::new(),
            share: tier.share,
            clusters: tier
                .clusters
                .iter()
                .map(|decision| FailoverCluster {
                    name: decision.cluster.name.clone(),
                    weight: f64::from(decision.cluster.weight) * decision.share,
                    proxy_quotas: None,
                })
                .collect(),
        };
        let failover = Failover {
            service: service.clone(),
            tiers: tiers.iter().map(tier).collect(),
            when_nothing_healthy: self.policy.when_nothing_healthy,
        };
        let remote = (1..NAMES.len()).map(|index| (name(index), vec![group(observed[index].healthy)])).collect();
        let local = (0..TOTAL).map(|nth| endpoint(nth, nth < observed[0].healthy)).collect();
        PriorityList::new(&Inputs {
            client: "curl",
            local_cluster: &name(0),
            locality: &Locality { region: region(0).into(), zone: "a".into() },
            endpoints: &Endpoints { service, local, remote },
            failover: Some(&failover),
            remote_clusters: &(1..NAMES.len()).map(|index| (name(index), cluster(index))).collect(),
            labels: &BTreeMap::new(),
            allow_remote: true,
        })
    }
}

pub(super) fn group(usable: u32) -> Group {
    let (labels, identities) = Default::default();
    Group { zone: "z".into(), labels, identities, usable, total: TOTAL, weight: usable }
}

pub(super) fn endpoint(nth: u32, ready: bool) -> Endpoint {
    Endpoint {
        id: format!("own-{nth}").parse().unwrap(),
        address: "127.0.0.1:15006".parse().unwrap(),
        locality: Locality { region: region(0).into(), zone: if nth.is_multiple_of(2) { "a" } else { "b" }.into() },
        labels: BTreeMap::new(),
        identity: "spiffe://own.mesh/ns/a/sa/b".parse().unwrap(),
        weight: 1,
        state: if ready { EndpointState::Ready } else { EndpointState::Unready },
        targets: BTreeMap::new(),
        reach: Default::default(),
    }
}

pub(super) fn cluster(index: usize) -> RemoteCluster {
    RemoteCluster {
        region: region(index).into(),
        name: name(index),
        trust_domain: format!("{}.mesh", name(index)).parse().unwrap(),
        gateways: crate::statement::GatewayAddresses::default(),
        share: 1.0,
        health: ClusterHealth::Healthy,
        rtt_us: 100,
    }
}
