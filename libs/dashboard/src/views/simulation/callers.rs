//! The requests of each route, by the workloads that send them.

use std::collections::BTreeMap;

use isthmus_mesh::{failover::service_forecast::Caller, name::ClusterName};

use crate::state::{Route, State};

/// The recent calls in all clusters that report.
pub(super) struct Calls<'a> {
    /// Requests a second by the cluster of the client and the service, and then by caller.
    rates: BTreeMap<(&'a ClusterName, &'a str), BTreeMap<&'a str, f64>>,
    /// The further services of the pods behind a caller's name in a cluster.
    also_served: BTreeMap<(&'a ClusterName, &'a str), &'a [String]>,
}

impl<'a> Calls<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let mut rates = BTreeMap::<_, BTreeMap<_, f64>>::new();
        for (from, summary) in state.reporting() {
            for (key, counts) in summary.traffic.flows().filter(|(_, counts)| counts.total() > 0) {
                let rate = counts.total() as f64 * summary.traffic.per_second();
                *rates.entry((from, key.service)).or_default().entry(key.caller).or_default() += rate;
            }
        }
        let further =
            |route: Route<'a>| ((route.from, route.entry.service.as_str()), route.entry.also_served.as_slice());
        Self { rates, also_served: state.routes().map(further).collect() }
    }

    /// Returns the requests a second of a route.
    pub(super) fn rate(&self, route: Route<'a>) -> f64 {
        self.by_caller(route).fold(0.0, |sum, (_, rate)| sum + rate)
    }

    pub(super) fn callers(&self, route: Route<'a>) -> Vec<Caller> {
        let total = self.rate(route);
        let caller = |(name, rate): (&'a str, f64)| {
            let further = self.also_served.get(&(route.from, name)).copied().unwrap_or_default();
            let services = [name.to_owned()].into_iter().chain(further.iter().cloned()).collect();
            Caller { services, part: rate / total }
        };
        self.by_caller(route).map(caller).collect()
    }

    fn by_caller(&self, route: Route<'a>) -> impl Iterator<Item = (&'a str, f64)> {
        let callers = self.rates.get(&(route.from, route.entry.service.as_str()));
        callers.into_iter().flatten().map(|(name, rate)| (*name, *rate))
    }
}
