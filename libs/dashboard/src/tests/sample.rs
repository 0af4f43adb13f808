//! A mesh in virtual time, for tests and the benchmark. Its first cluster has the dashboard.
//!
//! Service 0 runs only in the last cluster. Every tenth service, from 1, prefers that cluster. All others prefer the
//! client's. In each cluster each service has three callers with 10 requests a second.

use std::{collections::BTreeMap, time::Duration};

use isthmus_dashboard::{
    Dashboard, Member, Membership,
    api::{self, ConfigObject, Federation, Health, Link, LinkState, Quorum, Range, Root},
    series::Series,
    summary::{
        Catalog, Cause, Config, Counts, Entry, FlowKey, FlowTable, OpenConnections, Part, Peer, Traffic, Trust,
        internal::{ClusterStatus, ClusterSummary, FlowCounts},
    },
};
use isthmus_mesh::{
    failover::{
        steering::{ClusterDecision, TierDecision},
        tiers::TierCluster,
    },
    failover_policy::{FailoverPolicy, PublishedPolicy},
    name::ClusterName,
};

pub const START_MS: u64 = 1_800_000_000_000;

pub struct Sample {
    pub names: Vec<ClusterName>,
    pub services: Vec<String>,
    pub membership: Membership,
    /// How one cluster sees another, if not as healthy.
    pub seen: BTreeMap<(usize, usize), Health>,
    pub version: &'static str,
    /// What each cluster reports: the serving cluster, the service and the number.
    pub open_connections: Vec<(ClusterName, String, u32)>,
    pub dashboard: Dashboard,
    pub now_ms: u64,
}

impl Sample {
    pub fn new(clusters: usize, services: usize) -> Self {
        let regions = ["us-west", "us-east", "eu-west", "eu-central", "ap-south"].into_iter().cycle();
        let name = |index: usize, region| format!("{region}-{}", index / 5 + 1).parse::<ClusterName>().unwrap();
        let names: Vec<_> = (0..clusters).zip(regions.clone()).map(|(index, region)| name(index, region)).collect();
        let policy = PublishedPolicy {
            partial: false,
            namespace: "isthmus-system".into(),
            name: "all".into(),
            created_ms: 0,
            spec: FailoverPolicy::default(),
        };
        let members = names.iter().zip(regions).map(|(name, region)| Member {
            name: name.clone(),
            region: region.into(),
            zones: vec![format!("{region}-a")],
            release: "1.0.0".into(),
            gateways: vec![format!("{name}.mesh.test:15443")],
            operators: vec![name.clone(), names[0].clone()],
            policies: vec![policy.clone()],
        });
        let federation = Some(Federation {
            quorum: Quorum { voters: 3, needed: 2, reached: true },
            members: names
                .iter()
                .map(|name| api::Member { cluster: name.to_string(), connected: true, ..Default::default() })
                .collect(),
            ..Federation::default()
        });
        let totals = Series::new(None, Range::Hour, START_MS);
        Self {
            services: (0..services).map(|index| format!("team-{}/service-{index}", index / 10)).collect(),
            membership: Membership {
                rollouts: vec![],
                mesh: "mesh.test".into(),
                members: members.collect(),
                operations: vec![],
                federation,
            },
            seen: BTreeMap::new(),
            version: "v1",
            open_connections: vec![],
            dashboard: Dashboard::new(names[0].clone(), Default::default(), totals, START_MS),
            now_ms: START_MS,
            names,
        }
    }

    fn health(&self, from: usize, to: usize) -> Health {
        self.seen.get(&(from, to)).copied().unwrap_or(Health::Healthy)
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        !matches!(self.health(from, to), Health::Down | Health::Unreachable)
    }

    fn priorities(&self, from: usize, service: usize) -> Vec<usize> {
        let last = self.names.len() - 1;
        let mut all: Vec<_> = (from..=last).chain(0..from).filter(|to| service > 0 || *to == last).collect();
        all.sort_by_key(|to| service % 10 == 1 && *to != last);
        all
    }

    pub fn summary(&self, from: usize) -> ClusterSummary {
        let export =
            |name: &String| ConfigObject { kind: "ServiceExport".into(), name: name.clone(), ..Default::default() };
        let mut trust = Trust { trusted: self.names.iter().map(ToString::to_string).collect(), ..Trust::default() };
        trust.domain.roots.push(Root {
            fingerprint: self.names[from].to_string(),
            not_after_ms: 2 * START_MS,
            ..Root::default()
        });
        ClusterSummary {
            status: Part::new(self.status(from)),
            traffic: Part::new(self.traffic(from, 1)),
            catalog: Part::new(self.catalog(from)),
            config: Part::new(Config { objects: self.services.iter().map(export).collect(), ..Config::default() }),
            trust: Part::new(trust),
            ..ClusterSummary::default()
        }
    }

    pub fn status(&self, from: usize) -> ClusterStatus {
        let peers = self.names.iter().enumerate().filter(|(to, _)| *to != from).map(|(to, name)| {
            let state = if self.reaches(from, to) { LinkState::Up } else { LinkState::Lost };
            let link = Link {
                state,
                transport: "quic".into(),
                rtt_ms: Some(7.0 * from.abs_diff(to) as f64),
                ..Link::default()
            };
            (
                name.clone(),
                Peer { health: self.health(from, to), since_ms: self.now_ms, share: 1.0, link, ..Peer::default() },
            )
        });
        ClusterStatus {
            uptime_ms: self.now_ms - START_MS,
            gateways: vec!["gateway".into()],
            peers: peers.collect(),
            open_connections: OpenConnections::new(self.open_connections.clone(), &[]),
            ..ClusterStatus::default()
        }
    }

    /// Sums up a window in which the requests of each flow are divided among this many reports.
    pub fn traffic(&self, from: usize, reports: usize) -> Traffic {
        let mut table = FlowTable::default();
        for (index, service) in self.services.iter().enumerate() {
            let to = self.priorities(from, index).into_iter().find(|to| self.reaches(from, *to));
            for caller in 1..=3 {
                let mut random = fastrand::Rng::with_seed(self.now_ms + (index * 3 + caller) as u64);
                let caller = self.services.get(index + caller * caller).map_or("edge/ingress", String::as_str);
                let key = FlowKey { caller, service, cluster: to.map_or("", |to| self.names[to].as_str()) };
                for report in 0..reports {
                    let requests = (report..50).step_by(reports);
                    let mut counts = Counts::default();
                    if to.is_some() {
                        counts.latency = vec![0; 16];
                        requests.for_each(|_| counts.latency[random.usize(2..16)] += 1);
                    } else {
                        counts.refused = requests.count() as u64;
                    }
                    table.record(FlowCounts::new(key, &counts), || true);
                }
            }
        }
        table.finish(5000)
    }

    pub fn catalog(&self, from: usize) -> Catalog {
        let mut catalog = Catalog::default();
        for (index, service) in self.services.iter().enumerate() {
            let priorities = self.priorities(from, index);
            let tiers: Vec<_> = priorities.iter().map(|to| self.tier(from, *to)).collect();
            let policy = format!("isthmus-system/all of {}", self.names[from]);
            let mut entry = Entry {
                service: service.clone(),
                policy,
                reason: "2 of 2 endpoints healthy".into(),
                ..Entry::default()
            };
            if priorities.contains(&from) {
                let versions = vec![if index == 0 { self.version } else { "v1" }.into()];
                entry =
                    Entry { healthy: 2, total: 2, capacity: Some(100.0), exported_to: "all".into(), versions, ..entry };
            }
            catalog.push(entry, (&tiers, &FailoverPolicy::default()), |decision| {
                if decision.share > 0.0 { (Cause::Returning, 1.0) } else { (Cause::Unreachable, 0.0) }
            });
        }
        catalog
    }

    fn tier(&self, from: usize, to: usize) -> TierDecision {
        let share = if self.health(from, to) == Health::Recovering { 0.5 } else { f64::from(self.reaches(from, to)) };
        let cluster =
            TierCluster { name: self.names[to].clone(), weight: 1, healthy: 2, total: 2, capacity: None, limit: None };
        let (reason, changes_when) = Default::default();
        TierDecision::new(
            "",
            vec![ClusterDecision { cluster, share, reason, changes_when, since: Duration::ZERO }],
            0.7,
        )
    }
}
