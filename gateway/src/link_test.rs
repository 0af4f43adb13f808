//! `POST /link-test` on the admin port: measures what the link to a cluster carries, and its latency meanwhile.

use std::{sync::Arc, time::Duration};

use axum::http::StatusCode;
use isthmus_mesh::name::ClusterName;
use isthmus_runtime::wall_clock::micros;
use serde::{Deserialize, Serialize};

use crate::{
    context::Context,
    measurement::{self, MAX_DURATION, Transfer},
    throttling::Direction,
    transport::Transport,
    tunnel::Tunnel,
};

/// What is sent beside the echoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Nothing.
    Idle,
    /// As much as the link carries to the cluster.
    Upload,
    /// As much as the link carries from the cluster.
    Download,
}

/// The query of the route.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The remote cluster.
    pub cluster: ClusterName,
    /// What is sent.
    pub phase: Phase,
    /// For how long, 1 to 30.
    pub seconds: u64,
    /// The transport to measure. By default it is the one that carries new streams.
    pub transport: Option<Transport>,
}

/// The result of one phase.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// The remote cluster.
    pub cluster: ClusterName,
    /// What was sent.
    pub phase: Phase,
    /// `quic`, `tcp` or `transit`.
    pub transport: &'static str,
    /// The cluster that gives transit, or nothing.
    pub via: String,
    /// The id of the tunnel.
    pub tunnel: String,
    /// The name of the remote gateway.
    pub gateway: String,
    /// The length of the phase.
    pub seconds: f64,
    /// The bytes that arrived.
    pub bytes: u64,
    /// Their rate.
    pub bits_per_second: u64,
    /// The loss of the packets that this gateway sent, in parts per million; 0 unless the transport is QUIC.
    pub loss_ppm: u64,
    /// The round trips of the echoes.
    pub latency: Latency,
}

/// Round trips in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Latency {
    /// Their number.
    pub samples: usize,
    /// The shortest.
    pub min_us: u64,
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The longest.
    pub max_us: u64,
}

impl Latency {
    fn of(mut round_trips: Vec<Duration>) -> Self {
        round_trips.sort_unstable();
        let percentile = |percent: usize| {
            let rank = (round_trips.len() * percent).div_ceil(100).saturating_sub(1);
            round_trips.get(rank).copied().map_or(0, micros)
        };
        Self {
            samples: round_trips.len(),
            min_us: percentile(0),
            p50_us: percentile(50),
            p99_us: percentile(99),
            max_us: percentile(100),
        }
    }
}

/// The status and the sentence with which a test is refused.
pub type Refusal = (StatusCode, String);

/// Runs one phase.
///
/// # Errors
/// [`Refusal`] if the request is not valid, the link is not usable, or another test runs.
pub async fn run(context: &Context, request: Request) -> Result<Measured, Refusal> {
    let duration = Duration::from_secs(request.seconds);
    if duration.is_zero() || duration > MAX_DURATION {
        let text = format!("a test takes 1 to {} seconds, not {}", MAX_DURATION.as_secs(), request.seconds);
        return Err((StatusCode::BAD_REQUEST, text));
    }
    let tunnel = tunnel_for(context, &request)?;
    let busy = |_| (StatusCode::CONFLICT, format!("{} runs another test; try again when it has ended", context.name));
    let _permit = context.limits.link_tests.try_acquire().map_err(busy)?;
    let load = async {
        let direction = match request.phase {
            Phase::Idle => return Ok(Transfer::default()),
            Phase::Upload => Direction::Upload,
            Phase::Download => Direction::Download,
        };
        measurement::transfer(&tunnel, direction, duration, u64::MAX).await
    };
    let before = tunnel.connection.stats();
    let (transfer, round_trips) = tokio::try_join!(load, measurement::echoes(&tunnel, duration)).map_err(|error| {
        (StatusCode::SERVICE_UNAVAILABLE, format!("the test of {} failed: {error}", tunnel.info.id))
    })?;
    let after = tunnel.connection.stats();
    let lost = after.lost_packets.saturating_sub(before.lost_packets);
    let sent = after.sent_packets.saturating_sub(before.sent_packets);
    Ok(Measured {
        cluster: request.cluster,
        phase: request.phase,
        transport: tunnel.info.transport.as_str(),
        via: tunnel.info.via().map_or_else(String::new, ToString::to_string),
        tunnel: tunnel.info.id.clone(),
        gateway: tunnel.peer.name.clone(),
        seconds: duration.as_secs_f64(),
        bytes: transfer.bytes,
        bits_per_second: transfer.bits_per_second as u64,
        loss_ppm: (lost.min(sent) * 1_000_000).checked_div(sent).unwrap_or(0),
        latency: Latency::of(round_trips),
    })
}

fn tunnel_for(context: &Context, request: &Request) -> Result<Arc<Tunnel>, Refusal> {
    let cluster = &request.cluster;
    if !context.snapshots.current().clusters.contains_key(cluster) {
        return Err((StatusCode::NOT_FOUND, format!("{} knows no remote cluster {cluster}", context.name)));
    }
    let Some(tunnel) = context.tunnels.usable(cluster, request.transport) else {
        let kind = request.transport.map_or_else(String::new, |transport| format!("{} ", transport.as_str()));
        return Err((
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{} has no usable {kind}tunnel to {cluster}", context.name),
        ));
    };
    if tunnel.peer.is_version_1() {
        let text = format!("the gateways of {cluster} run a release that cannot be measured; upgrade them first");
        return Err((StatusCode::CONFLICT, text));
    }
    Ok(tunnel)
}
