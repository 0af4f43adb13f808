//! Adds up the open connections that the local proxies report.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{
    failover::connections::OpenCount,
    name::{ClusterName, ServiceName},
    statement::operation::Action,
};
use isthmus_wire::feed::OpenConnectionCount;

use super::steering::ByServiceAndCluster;

/// A proxy repeats its counts every 5 s. They outlast its stream, because its connections do that too.
const MAX_AGE: Duration = Duration::from_secs(15);
/// The most pairs of service and zone that count of one proxy.
const MAX_COUNTS: usize = 4096;

/// The last counts of each stream of the feed.
#[derive(Debug, Default)]
pub struct OpenConnections(BTreeMap<u64, Reported>);

#[derive(Debug)]
struct Reported {
    at: Duration,
    counts: Vec<ZoneCount>,
}

#[derive(Debug)]
struct ZoneCount {
    service: ServiceName,
    cluster: ClusterName,
    zone: String,
    count: OpenCount,
}

impl OpenConnections {
    /// Replaces the counts of a stream by those for which `is_known` holds.
    pub fn record(
        &mut self,
        stream: u64,
        counts: &[OpenConnectionCount],
        now: Duration,
        is_known: impl Fn(&ServiceName, &ClusterName) -> bool,
    ) {
        let counts = counts.iter().take(MAX_COUNTS).filter_map(|reported| {
            let service: ServiceName = reported.service.parse().ok()?;
            let cluster: ClusterName = reported.cluster.parse().ok()?;
            let count = OpenCount { open: reported.open, to_pods: reported.to_pods.min(reported.open) };
            (count.open > 0 && is_known(&service, &cluster)).then(|| ZoneCount {
                service,
                cluster,
                zone: reported.zone.clone(),
                count,
            })
        });
        self.0.insert(stream, Reported { at: now, counts: counts.collect() });
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, reported| now.saturating_sub(reported.at) < MAX_AGE);
    }

    /// Returns the number of connections that are still open where an action moves traffic from.
    #[must_use]
    pub fn left_by(&self, action: &Action) -> u32 {
        let is_left = |one: &&ZoneCount| match action.zone() {
            Some(zone) => one.cluster == *action.cluster() && one.zone == zone,
            None => action.affects(&one.service) && action.leaves(&one.cluster),
        };
        let left = self.0.values().flat_map(|reported| &reported.counts).filter(is_left);
        left.map(|one| one.count.open).fold(0, u32::saturating_add)
    }

    /// Returns the sums of all proxies.
    #[must_use]
    pub fn totals(&self) -> ByServiceAndCluster<OpenCount> {
        let mut totals = ByServiceAndCluster::<OpenCount>::new();
        for ZoneCount { service, cluster, count, .. } in self.0.values().flat_map(|reported| &reported.counts) {
            *totals.entry(service.clone()).or_default().entry(cluster.clone()).or_default() += *count;
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_report_of_each_proxy_counts_until_it_is_old() {
        let sum = |all: &OpenConnections| all.totals().values().flatten().map(|(_, count)| count.open).sum::<u32>();
        let mut all = OpenConnections::default();
        for (stream, cluster, open, second) in
            [(1, "east", 9, 0), (1, "east", 3, 1), (2, "east", 4, 9), (3, "mars", 1, 9)]
        {
            let count = OpenConnectionCount {
                service: "shop/db".into(),
                cluster: cluster.into(),
                open,
                to_pods: 0,
                zone: format!("zone-{stream}"),
            };
            all.record(stream, &[count], Duration::from_secs(second), |_, cluster| cluster.as_str() == "east");
        }
        assert_eq!(sum(&all), 7);
        assert_eq!(all.left_by(&Action::DrainZone { cluster: "east".parse().unwrap(), zone: "zone-1".into() }), 3);
        all.expire(Duration::from_secs(20));
        assert_eq!(sum(&all), 4);
    }
}
