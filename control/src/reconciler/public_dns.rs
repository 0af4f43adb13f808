//! The public zone of this cluster: what its ingress is to answer, and what the cluster tells the others. Both rest on
//! summaries, so they need no quorum.

mod share;

use std::collections::BTreeMap;

use isthmus_dashboard::{
    ingress::{Standing, ZonePeer, steer},
    summary::Part,
};
use isthmus_mesh::{
    model::{ClusterHealth, Resource},
    name::ClusterName,
    public_dns::{Report, Settings, Steering, Target},
    public_host::PublicHosts,
};

use self::share::Share;
use super::Reconciler;

#[derive(Debug, Default)]
pub(super) struct PublicDns {
    /// `None`: this cluster serves no zone.
    settings: Option<Settings>,
    /// The addresses in the status of the ingress's Service.
    load_balancer: Option<Target>,
    share: Share,
    /// What this cluster last told the others.
    report: Report,
    /// The report in the last summary of each cluster.
    published: BTreeMap<ClusterName, Part<Report>>,
    /// The last decision, with what it was made of.
    decided: Option<(Inputs, Steering)>,
}

#[derive(Debug)]
struct Inputs {
    report: Report,
    hosts: Option<Part<PublicHosts>>,
    share: u8,
    peers: Vec<ZonePeer>,
}

impl Inputs {
    fn is_same(&self, other: &Self) -> bool {
        let has_same_hosts = match (&self.hosts, &other.hosts) {
            (Some(one), Some(other)) => one.is_same(other),
            (one, other) => one.is_none() && other.is_none(),
        };
        has_same_hosts && self.report == other.report && self.share == other.share && self.peers == other.peers
    }
}

impl Reconciler {
    /// Makes the ingresses of this cluster name servers of a zone.
    pub(crate) fn with_public_dns(mut self, settings: Option<Settings>) -> Self {
        self.public_dns.settings = settings;
        self
    }

    /// Takes the addresses of the ingress's load balancer.
    pub(crate) fn set_ingress_addresses(&mut self, addresses: Option<Target>) {
        self.public_dns.load_balancer = addresses;
    }

    /// Takes the reports that clusters have published, and returns that of this cluster.
    pub(crate) fn exchange_zone_reports(&mut self, published: BTreeMap<ClusterName, Part<Report>>) -> Report {
        let mut report = self.zone_report();
        let zone = &mut self.public_dns;
        if let Some(settings) = &zone.settings {
            let of_listed = settings.clusters.keys().filter_map(|cluster| published.get(cluster));
            let mut of_listed = of_listed.filter(|other| other.settings_for(&settings.zone).is_some());
            // The clusters remember it for each other, so it outlasts the restart of one.
            report.is_in_use = zone.report.is_in_use
                || of_listed.any(|other| other.is_in_use)
                || report.health.iter().flat_map(BTreeMap::values).any(|health| health.is_asked);
        }
        if let Some((_, steering)) = &zone.decided {
            let own = steering.names.iter().filter(|(name, _)| steering.settings.names.contains_key(name));
            let moving = own.filter(|(_, alternatives)| alternatives.successor.is_some());
            report.shares = moving.map(|(name, _)| (name.clone(), steering.share)).collect();
        }
        zone.published = published;
        zone.report = report.clone();
        report
    }

    /// Returns the settings with their addresses, and what the ingresses find.
    fn zone_report(&self) -> Report {
        let mut report = Report::default();
        let Some(settings) = &self.public_dns.settings else { return report };
        let mut settings = settings.clone();
        let found = self.public_dns.load_balancer.clone().filter(|target| !settings.is_loop(target));
        settings.addresses = settings.addresses.or(found);
        report.health = self.ingresses.name_health().map(|mut health| {
            // An ingress may still have the names of earlier values.
            health.retain(|name, _| settings.names.contains_key(name));
            health
        });
        report.settings = Some(settings);
        report
    }

    /// Returns what the ingresses answer by. It is decided again at each tick, so a dead cluster soon ceases to be named.
    pub(super) fn steering_of_ingresses(&mut self) -> Option<Steering> {
        let peers = self.zone_peers(self.public_dns.settings.as_ref()?);
        let now = self.timestamps().now;
        let drains = self.failover.operations.of_local_cluster(now);
        let share = self.public_dns.share.advance(now, drains);
        let hosts = self.ingresses.published_hosts(&self.settings.cluster);
        let inputs = Inputs { report: self.zone_report(), hosts, share, peers };
        let steering = match self.public_dns.decided.take() {
            Some((known, steering)) if known.is_same(&inputs) => steering,
            _ => steer(&inputs.report, &inputs.hosts.clone().unwrap_or_default(), share, &inputs.peers)?,
        };
        self.public_dns.decided = Some((inputs, steering.clone()));
        Some(steering)
    }

    /// Returns the other listed members that have reported, the nearest first.
    fn zone_peers(&self, settings: &Settings) -> Vec<ZonePeer> {
        let draining = self.draining_clusters();
        let liveness = self.health.liveness(self.now_ms());
        let is_alive = |health: &ClusterHealth| !matches!(health, ClusterHealth::Down | ClusterHealth::Unknown);
        let is_any_heard = liveness.values().any(is_alive);
        let mut others: Vec<_> = settings.clusters.keys().filter(|name| **name != self.settings.cluster).collect();
        others.sort_by_key(|cluster| self.round_trip_us(cluster));
        let peers = others.into_iter().filter_map(|cluster| {
            // A cluster that has been ejected has no liveness.
            let health = liveness.get(cluster)?;
            let standing = match is_alive(health) {
                true if draining.contains(cluster) || *health == ClusterHealth::ControlUnreachable => {
                    Standing::Doubtful
                }
                true => Standing::Available,
                false if is_any_heard => Standing::Down,
                false => Standing::Unheard,
            };
            let report = self.public_dns.published.get(cluster)?.clone();
            Some(ZonePeer::new(cluster.clone(), standing, report, self.ingresses.published_hosts(cluster)?))
        });
        peers.collect()
    }

    /// Returns the round trip that proxies know, which follows only large changes.
    fn round_trip_us(&self, cluster: &ClusterName) -> u64 {
        let resource = self.snapshot_cache.snapshot().get(&format!("cluster/{cluster}"));
        match resource.map(|entry| &*entry.resource) {
            Some(Resource::Cluster(remote)) if remote.rtt_us > 0 => remote.rtt_us,
            _ => u64::MAX,
        }
    }
}
