//! The lines of `isthmus failover status` about open connections.

use isthmus_api::FailoverRow;

/// Warns of the open connections to each cluster that has lost its share, or gets no new ones.
pub(super) fn connections_left_behind(row: &FailoverRow) -> impl Iterator<Item = String> {
    row.open_connections.iter().filter_map(move |(cluster, count)| {
        let place = row.clusters.iter().find(|one| one.cluster == cluster.as_str());
        let is_used = place.is_some_and(|one| one.traffic > 0.0);
        let has_share = place.is_some_and(|one| one.share > 0.0);
        let movable = count.open.saturating_sub(count.to_pods);
        let text = if row.excluded.contains_key(cluster) {
            format!("is not used, and its {} open connections are being closed", count.open)
        } else if !is_used && movable > 0 {
            format!("gets no new connections, but has {movable} open; `connections.closeOver` in a FailoverPolicy moves them")
        } else if has_share {
            return None;
        } else {
            let reason = if is_used { "the service has not moved" } else { "their clients have chosen the pod" };
            format!("keeps {} open connections, because {reason}", count.open)
        };
        Some(format!("! {} from {}: {cluster} {text}\n", row.service, row.importer))
    })
}

pub(super) fn open_connections(row: &FailoverRow) -> Option<String> {
    let counts = row.open_connections.iter().map(|(cluster, count)| match count.to_pods {
        0 => format!("{cluster} {}", count.open),
        to_pods => format!("{cluster} {} ({to_pods} to single pods, which cannot move)", count.open),
    });
    let counts: Vec<_> = counts.collect();
    (!counts.is_empty()).then(|| format!("open connections: {}\n", counts.join(", ")))
}
