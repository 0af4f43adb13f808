//! The lines of `isthmus failover status` about open connections.

use isthmus_api::FailoverRow;

/// Warns of the open connections to each cluster that gets no new ones.
pub(super) fn connections_left_behind(row: &FailoverRow) -> impl Iterator<Item = String> {
    row.open_connections.iter().filter_map(move |(cluster, count)| {
        let is_used = row.clusters.iter().any(|one| one.cluster == cluster.as_str() && one.traffic > 0.0);
        let left = count.open.saturating_sub(count.to_pods);
        (left > 0 && !is_used).then(|| {
            let remedy = if row.excluded.contains_key(cluster) {
                "they are being closed"
            } else {
                "`connections.closeOver` in a FailoverPolicy moves them"
            };
            let FailoverRow { service, importer, .. } = row;
            format!("! {service} from {importer}: {cluster} gets no new connections, but has {left} open; {remedy}\n")
        })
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
