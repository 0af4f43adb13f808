//! The clusters, the links between them, and the requests on those.

use std::collections::BTreeMap;

use isthmus_mesh::statement::operation::Action;

use crate::{
    api::{
        AdminState, Cluster, EndpointCount, Gateway, Health, Link, Observation, ProxyCount, Service, ServiceInCluster,
        Signals, Traffic,
    },
    diagnosis::assessment::{Assessment, Verdict},
    state::{
        Member, State,
        rates::{capacity, round},
    },
};

/// Returns a key that sorts the usual names of cloud regions from west to east.
pub(crate) fn west_to_east(region: &str) -> (usize, u8) {
    const AREAS: [&[&str]; 6] = [
        &["us", "ca", "na", "mx", "northamerica", "canada"],
        &["sa", "southamerica", "brazil"],
        &["eu", "europe", "uk"],
        &["af", "africa", "me", "il"],
        &["ap", "asia", "cn", "india", "japan"],
        &["au", "australia"],
    ];
    let first = region.split('-').next().unwrap_or_default();
    // Azure writes the direction into the same word: `westus2`.
    let bare = ["north", "south", "west", "east", "central"]
        .iter()
        .fold(first.to_owned(), |name, word| name.replace(word, ""));
    let bare = bare.trim_end_matches(|character: char| character.is_ascii_digit());
    let area = AREAS.iter().position(|names| names.contains(&first) || names.contains(&bare));
    (area.unwrap_or(AREAS.len()), 1 + u8::from(region.contains("east")) - u8::from(region.contains("west")))
}

pub(crate) fn clusters(state: &State, assessment: &Assessment, services: &[Service]) -> Vec<Cluster> {
    let mut by_cluster = BTreeMap::<&str, Vec<&ServiceInCluster>>::new();
    for (cluster, there) in services.iter().flat_map(|service| &service.clusters) {
        by_cluster.entry(cluster.as_str()).or_default().push(there);
    }
    let row = |member: &Member| {
        let own = by_cluster.get(member.name.as_str()).map(Vec::as_slice).unwrap_or_default();
        Some(cluster(state, member, assessment.clusters.get(&member.name)?, own))
    };
    state.membership.members.iter().filter_map(row).collect()
}

fn cluster(state: &State, member: &Member, verdict: &Verdict, own: &[&ServiceInCluster]) -> Cluster {
    let (name, reporting) = (member.name.as_str(), state.current(&member.name).is_some());
    let healthy = own.iter().filter_map(|service| service.healthy).reduce(u32::saturating_add);
    let proxies = state.last_summary(&member.name).map(|last| last.status.proxies.clone()).unwrap_or_default();
    let (admin, remaining) = admin_state(state, member);
    Cluster {
        name: name.to_owned(),
        region: member.region.clone(),
        zones: member.zones.clone(),
        version: member.release.clone(),
        health: verdict.health,
        why: verdict.why.clone(),
        since_ms: verdict.since_ms,
        reporting,
        reported_ms: state.received.get(&member.name).map(|received| received.at_ms),
        admin,
        weight: round(state.peer(&member.name).map_or(1.0, |peer| peer.share).min(remaining)),
        rps: reporting.then(|| state.rates.total.served_by(name)),
        before_rps: state
            .before
            .as_ref()
            .filter(|rates| rates.pairs.contains_key(name))
            .map(|rates| rates.total.served_by(name)),
        capacity_rps: capacity(own.iter().map(|service| (service.rps.unwrap_or_default(), service.capacity_rps))),
        endpoints: EndpointCount {
            healthy: healthy.or(reporting.then_some(0)),
            total: own.iter().map(|service| service.total).fold(0, u32::saturating_add),
        },
        proxies: ProxyCount { in_sync: proxies.in_sync.filter(|_| reporting), ..proxies },
        gateways: gateways(state, member),
        seen_by: seen_by(state, member),
    }
}

/// Returns what operators have done to a cluster, and the share that this leaves it.
fn admin_state(state: &State, member: &Member) -> (AdminState, f64) {
    let drains = state.membership.operations.iter().filter(|one| one.aborted.is_none()).filter(|one| {
        matches!(&one.operation.action, Action::Drain { cluster, .. } | Action::Drill { cluster } if *cluster == member.name)
    });
    let has_connections = drains.clone().any(|drain| {
        state
            .reporting()
            .any(|(_, summary)| summary.status.open_connections.left_by(&drain.operation.action).next().is_some())
    });
    match drains.map(|one| one.operation.action.remaining_share(one.elapsed)).reduce(f64::min) {
        None => (AdminState::Active, 1.0),
        Some(remaining) if remaining > 0.0 || has_connections => (AdminState::Draining, remaining),
        Some(_) => (AdminState::Drained, 0.0),
    }
}

/// Gateways may share addresses behind a load balancer, so each has all addresses of its cluster.
fn gateways(state: &State, member: &Member) -> Vec<Gateway> {
    match state.last_summary(&member.name) {
        Some(last) => {
            let gateway = |name: &String| Gateway { name: name.clone(), address: member.gateways.join(", ") };
            last.status.gateways.iter().map(gateway).collect()
        }
        None => {
            member.gateways.iter().map(|address| Gateway { name: String::new(), address: address.clone() }).collect()
        }
    }
}

fn seen_by(state: &State, member: &Member) -> Vec<Observation> {
    let observers = state.names().filter(|name| **name != member.name);
    let observations = observers.map(|observer| {
        let peer = state.current(observer).and_then(|summary| summary.status.peers.get(&member.name));
        let (health, why) =
            peer.map_or((Health::Unknown, "the observer does not report"), |peer| (peer.health, &peer.why));
        Observation { observer: observer.to_string(), health, why: why.to_owned() }
    });
    observations.collect()
}

pub(crate) fn links(state: &State) -> Vec<Link> {
    let pairs = state.names().flat_map(|from| state.names().filter(move |to| *to != from).map(move |to| (from, to)));
    let links = pairs.map(|(from, to)| {
        let link = state.current(from).and_then(|summary| summary.status.peers.get(to)).map(|peer| peer.link.clone());
        Link { from: from.to_string(), to: to.to_string(), ..link.unwrap_or_default() }
    });
    links.collect()
}

pub(crate) fn traffic(state: &State) -> Vec<Traffic> {
    let pairs = state.names().flat_map(|from| state.names().map(move |to| (from.as_str(), to.as_str())));
    let rows = pairs.filter_map(|(from, to)| {
        let (now, before) = (state.rates.pair(from, to), state.before.as_ref().map(|rates| rates.pair(from, to)));
        now.or(before.flatten())?;
        let is_known = state.rates.pairs.contains_key(from);
        let signals = if is_known { now.cloned().unwrap_or_default().signals() } else { Signals::default() };
        let before_rps = before.map(|rate| rate.map_or(0.0, |rate| round(rate.all)));
        Some(Traffic { from: from.to_owned(), to: to.to_owned(), signals, before_rps })
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn regions_of_the_large_clouds_are_sorted_from_west_to_east() {
        let regions =
            ["us-west-2", "us-central1", "eastus2", "sa-east-1", "westeurope", "eu-central-1", "ap-south-1", "lab"];
        assert!(regions.map(super::west_to_east).is_sorted_by(|a, b| a < b));
    }
}
