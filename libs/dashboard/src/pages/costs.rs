//! The bytes between clusters, and what they cost.

use std::collections::BTreeMap;

use crate::{
    api::{CostQuery, CostRow, Costs, Grouping, Prices, Usage},
    state::{Member, State},
    summary::{TransferKey, Volume},
};

const MAX_ROWS: usize = 1000;
const MONTH_MS: f64 = 30.0 * 24.0 * 3_600_000.0;
const RELEASES_WITHOUT_TRANSFERS: [&str; 3] = ["0.1.", "0.2.", "0.3."];

/// Volumes of several clusters, whose windows may differ in length.
#[derive(Default)]
struct Sum {
    volume: Volume,
    monthly_cost: f64,
}

impl Sum {
    fn add(&mut self, volume: &Volume, window_ms: u64, prices: &Prices) {
        self.volume.add(volume);
        self.monthly_cost += cost(volume, prices) * MONTH_MS / window_ms.max(1000) as f64;
    }

    fn usage(&self, prices: Option<&Prices>) -> Usage {
        let volume = &self.volume;
        let known = volume.total().saturating_sub(volume.unknown_zone);
        Usage {
            sent_bytes: volume.sent,
            received_bytes: volume.received,
            cross_region_bytes: volume.cross_region,
            caller_cross_zone_bytes: volume.at_caller,
            link_cross_zone_bytes: volume.on_link,
            server_cross_zone_bytes: volume.at_server,
            cross_zone_ratio: (known > 0).then(|| volume.cross_zone.min(known) as f64 / known as f64),
            cost: prices.map(|prices| cost(volume, prices)),
            monthly_cost: prices.map(|_| self.monthly_cost),
        }
    }
}

/// A byte that crosses zones on two hops is billed twice.
fn cost(volume: &Volume, prices: &Prices) -> f64 {
    let crossings = volume.at_caller as f64 + volume.on_link as f64 + volume.at_server as f64;
    (crossings * prices.between_zones.0 + volume.cross_region as f64 * prices.between_regions.0) / 1e9
}

pub(crate) fn costs(state: &State, query: &CostQuery, configured: &Prices) -> Costs {
    let prices = Prices {
        currency: configured.currency.clone(),
        between_zones: query.zone_price.unwrap_or(configured.between_zones),
        between_regions: query.region_price.unwrap_or(configured.between_regions),
    };
    let mut groups = BTreeMap::<_, Sum>::new();
    let mut total = Sum::default();
    let mut overhead = Sum::default();
    let mut window_ms = 0;
    for (from, summary) in state.reporting() {
        let transfers = &*summary.transfers;
        window_ms = transfers.window_ms.max(window_ms);
        overhead.add(&transfers.overhead, transfers.window_ms, &prices);
        for row in transfers.rows.iter().filter(|row| is_selected(&row.key, query)) {
            let group = groups.entry(group_of(from.as_str(), &row.key, query.by)).or_default();
            group.add(&row.volume, transfers.window_ms, &prices);
            total.add(&row.volume, transfers.window_ms, &prices);
        }
    }
    let prices = (prices.between_zones.0 > 0.0 || prices.between_regions.0 > 0.0).then_some(prices);
    let mut groups = Vec::from_iter(groups);
    groups.sort_by(|(_, a), (_, b)| {
        b.monthly_cost.total_cmp(&a.monthly_cost).then(b.volume.total().cmp(&a.volume.total()))
    });
    let rows = groups.iter().take(MAX_ROWS).map(|(names, sum)| {
        let [caller, service, from, to] = names.map(|name| name.map(str::to_owned));
        CostRow { caller, service, from, to, usage: sum.usage(prices.as_ref()) }
    });
    let rows = rows.collect();
    let is_missing = |member: &&Member| {
        state.current(&member.name).is_none()
            || RELEASES_WITHOUT_TRANSFERS.iter().any(|release| member.release.starts_with(release))
    };
    Costs {
        window_ms,
        rows,
        omitted: groups.len().saturating_sub(MAX_ROWS) as u64,
        total: total.usage(prices.as_ref()),
        overhead: overhead.usage(prices.as_ref()),
        missing: state.membership.members.iter().filter(is_missing).map(|member| member.name.to_string()).collect(),
        prices,
    }
}

fn is_selected(key: &TransferKey, query: &CostQuery) -> bool {
    let namespaces = [&key.caller, &key.service].map(|name| name.split_once('/').map(|(namespace, _)| namespace));
    query.service.as_ref().is_none_or(|service| *service == key.service)
        && (query.namespace.is_none() || namespaces.contains(&query.namespace.as_deref()))
}

/// Returns the caller, the service and both clusters, as far as the grouping keeps them.
fn group_of<'a>(from: &'a str, key: &'a TransferKey, by: Grouping) -> [Option<&'a str>; 4] {
    let kept = |grouping: Grouping, name: &'a str| (by == Grouping::Call || by == grouping).then_some(name);
    [
        kept(Grouping::Caller, &key.caller),
        kept(Grouping::Service, &key.service),
        kept(Grouping::Clusters, from),
        kept(Grouping::Clusters, &key.cluster),
    ]
}
