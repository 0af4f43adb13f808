//! Keeps the slow responses of a single client out of the latencies by which a FailoverPolicy judges a cluster.
//!
//! A proxy does not know the limit of the policy. So it applies the rule for failures to every bucket of the load report:
//! only a few responses of one client in a row count as at least that slow. The others count with the latency that another
//! client has met last. Leaving them out instead would raise the error rate.

use std::time::Duration;

use isthmus_mesh::failover::window::{LATENCY_BOUNDS_MS, LATENCY_BUCKETS, latency_bucket};

use super::{
    client::{Client, Run},
    recent::MAX_AGE,
};

/// The latencies of the clients of one cluster.
#[derive(Debug, Default)]
pub(super) struct Latencies {
    /// For each bucket, the run of responses in that bucket or a slower one.
    runs: [Run; LATENCY_BUCKETS],
    /// The last responses of two different clients. The newest comes first.
    witnesses: [Option<Witness>; 2],
}

#[derive(Clone, Copy, Debug)]
struct Witness {
    client: Client,
    latency: Duration,
    at: Duration,
}

impl Latencies {
    /// Notes the latency of a client, and returns the latency that counts.
    pub(super) fn count(&mut self, client: Client, latency: Duration, now: Duration) -> Duration {
        let mut allowed = Duration::ZERO;
        for (bucket, run) in self.runs.iter_mut().enumerate().take(latency_bucket(latency) + 1) {
            run.add(client);
            if run.is_short() {
                allowed = LATENCY_BOUNDS_MS.get(bucket).copied().map_or(Duration::MAX, Duration::from_millis);
            }
        }
        self.of_others(Some(client), now).map_or(latency, |usual| latency.min(allowed.max(usual)))
    }

    /// Returns the latency that counts for a key that may be invented.
    pub(super) fn count_stranger(&self, latency: Duration, now: Duration) -> Duration {
        self.of_others(None, now).map_or(latency, |usual| latency.min(usual))
    }

    /// Lets the latency of a client show how fast the cluster is for other clients.
    pub(super) fn add_witness(&mut self, client: Client, latency: Duration, now: Duration) {
        let other = self.witnesses.into_iter().flatten().find(|witness| witness.client != client);
        self.witnesses = [Some(Witness { client, latency, at: now }), other];
    }

    /// Returns the last latency of any other client. `None`: no other client has called lately.
    fn of_others(&self, client: Option<Client>, now: Duration) -> Option<Duration> {
        let other = self.witnesses.iter().flatten().find(|witness| Some(witness.client) != client)?;
        (now.saturating_sub(other.at) < MAX_AGE).then_some(other.latency)
    }
}
