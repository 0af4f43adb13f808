//! Updates the state of all paths, and reports them to control: every 500 ms, and at once when a path changes.
//! Heartbeats that arrive on tunnels are reported too.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use isthmus_core::name::ClusterName;
use isthmus_runtime::{
    feed::{PathReport, Report},
    wall_clock::to_unix_ms,
};
use tokio::{sync::mpsc, time::MissedTickBehavior};

use crate::{context::Context, path::State, tunnel::TRANSPORT};

/// How often the paths are updated, besides each time a tunnel changes. A silent tunnel is noticed late by twice this
/// time at most.
const UPDATE_INTERVAL: Duration = Duration::from_millis(25);
/// An update that is later than this shows that this process itself was stalled. Peers are not blamed for the silence
/// of that time.
const STALL_THRESHOLD: Duration = Duration::from_millis(200);
/// How often the paths are reported, besides each change.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Updates the paths until it is dropped.
pub async fn update_paths(context: Context) {
    let mut interval = tokio::time::interval(UPDATE_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before = Instant::now();
    loop {
        tokio::select! {
            _ = interval.tick() => {}
            () = context.tunnels.update_requested() => {}
        }
        let now = Instant::now();
        if now.saturating_duration_since(before) > STALL_THRESHOLD {
            context.tunnels.discount_stall(before, now);
        }
        before = now;
        context.tunnels.update_paths(now);
    }
}

/// Reports until it is dropped. `send` passes a report to control.
pub async fn report(context: Context, mut heartbeats: mpsc::Receiver<Bytes>, send: impl Fn(Report)) {
    let mut interval = tokio::time::interval(REPORT_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut connectivity = context.tunnels.connectivity();
    let mut reported_bytes = BTreeMap::new();
    loop {
        tokio::select! {
            _ = interval.tick() => update_metrics(&context),
            Ok(()) = connectivity.changed() => drop(connectivity.borrow_and_update()),
            Some(heartbeat) = heartbeats.recv() => {
                let mut batch = vec![heartbeat.to_vec()];
                while let Ok(heartbeat) = heartbeats.try_recv() {
                    batch.push(heartbeat.to_vec());
                }
                send(Report { heartbeats: batch, ..Report::default() });
                continue;
            }
        }
        send(Report {
            paths: path_reports(&context, &mut reported_bytes, Instant::now()),
            refused: context.refusals.take(),
            certificate_expires_ms: to_unix_ms(context.identity.leaf().not_after),
            ..Report::default()
        });
    }
}

fn path_reports(context: &Context, reported_bytes: &mut BTreeMap<ClusterName, u64>, now: Instant) -> Vec<PathReport> {
    let mut newly_sent = |cluster: &ClusterName| {
        let sent = |direction| context.metrics.bytes.with_label_values(&[direction, cluster.as_str(), "sent"]).get();
        let total = sent("in").saturating_add(sent("out"));
        total.saturating_sub(reported_bytes.insert(cluster.clone(), total).unwrap_or_default())
    };
    let details = context.tunnels.path_details(now).into_iter();
    details
        .map(|(cluster, detail)| PathReport {
            cluster: cluster.to_string(),
            state: detail.status.state.as_str().to_owned(),
            rtt_us: detail.status.rtt_us,
            loss_ppm: detail.loss_ppm,
            idle_ms: detail.silent_ms,
            tunnels: detail.tunnels,
            transport: TRANSPORT.to_owned(),
            reason: detail.reason,
            sent_bytes: newly_sent(&cluster),
            ..PathReport::default()
        })
        .collect()
}

/// Updates the loss of each tunnel and the metrics.
fn update_metrics(context: &Context) {
    for tunnel in context.tunnels.all() {
        tunnel.record_stats(&context.metrics);
    }
    context.metrics.tunnels.reset();
    context.metrics.path_state.reset();
    context.metrics.path_rtt.reset();
    context.metrics.path_loss.reset();
    for (cluster, detail) in context.tunnels.path_details(Instant::now()) {
        context.metrics.tunnels.with_label_values(&[cluster.as_str()]).set(i64::from(detail.tunnels));
        if detail.tunnels > 0 {
            context.metrics.path_rtt.with_label_values(&[cluster.as_str()]).set(detail.status.rtt_us as f64 / 1e6);
            context.metrics.path_loss.with_label_values(&[cluster.as_str()]).set(f64::from(detail.loss_ppm) / 1e6);
        }
        for state in [State::Up, State::Draining, State::Suspect, State::Lost] {
            let gauge = context.metrics.path_state.with_label_values(&[cluster.as_str(), state.as_str()]);
            gauge.set(i64::from(state == detail.status.state));
        }
    }
}
