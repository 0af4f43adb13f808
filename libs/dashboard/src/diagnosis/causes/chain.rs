//! Words the calls from an entry of the application to a cause.

use super::{graph::Graph, harm::Key};
use crate::{
    api::overview::ChainHop,
    diagnosis::deviations::Call,
    summary::{Deviation, Protocol, Signal, StatusCode},
    words::percent,
};

/// A longer chain keeps the hops that are nearest to the cause.
const MAX_HOPS: usize = 12;

/// Returns the chain that begins with the caller that suffers most from this harm.
pub(super) fn chain<'a>(graph: &Graph<'a>, first: Key<'a>) -> Vec<ChainHop> {
    let leading = graph.harms.get(&first).map(|harm| harm.leading()).unwrap_or_default();
    let entry = leading.into_iter().max_by(|a, b| a.deviation.excess_rps().total_cmp(&b.deviation.excess_rps()));
    let mut hops = match entry {
        Some(call) => vec![place(&call.deviation.caller, call.from.as_str()), hop(call)],
        None => vec![place(first.service, first.cluster)],
    };
    hops.extend(graph.path(first).filter_map(|key| graph.link(key).explanation.call).map(hop));
    hops.drain(..hops.len().saturating_sub(MAX_HOPS));
    hops
}

fn place(service: &str, cluster: &str) -> ChainHop {
    ChainHop { service: service.to_owned(), cluster: cluster.to_owned(), ..ChainHop::default() }
}

fn hop(Call { from, deviation, .. }: Call<'_>) -> ChainHop {
    let protocol = match deviation.protocol() {
        Protocol::Unknown => "",
        Protocol::Http => "http",
        Protocol::Grpc => "grpc",
        Protocol::Tcp => "tcp",
    };
    // Refused requests have not left the cluster of their caller.
    let cluster = if deviation.cluster.is_empty() { from.as_str() } else { &deviation.cluster };
    ChainHop { protocol: protocol.into(), change: change(deviation), ..place(&deviation.service, cluster) }
}

fn change(deviation: &Deviation) -> String {
    let code = StatusCode::new(deviation.status);
    let predicate = match deviation.signal() {
        Signal::Latency => return format!("{:.0} ms, usually {:.0} ms", deviation.detail, deviation.usual_ms),
        // The flow without a cluster has none of the requests that were served, so its share says nothing.
        _ if deviation.cluster.is_empty() => return "refused by the caller's proxy".into(),
        Signal::Declines => "are declined".into(),
        _ if deviation.is_hang() => "get no answer".into(),
        _ if deviation.is_denial() => "are denied".into(),
        Signal::Statuses => code.map_or("are rejected".into(), |code| format!("get {code}")),
        _ => "fail".to_owned(),
    };
    let whole_percent = |share: f32| percent((f64::from(share) * 100.0).round() / 100.0);
    let usual = deviation.is_change.then(|| format!(", usually {}", whole_percent(deviation.usual_share)));
    format!("{} {predicate}{}", whole_percent(deviation.share), usual.unwrap_or_default())
}
