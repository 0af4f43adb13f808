//! An application whose clients are in the east, window by window. The dashboard is in the west.

use std::time::Duration;

use isthmus_mesh::failover::window::latency_bucket;

use crate::{
    api::overview::Situation,
    summary::{
        Counts, FlowCounts, FlowKey, FlowTable, Part, Rejections, Review,
        internal::{Exchanges, Statuses},
    },
    tests::{problems::run, sample::Sample},
};

const EAST: &str = "us-east-1";
/// Between any two clusters.
const ROUND_TRIP_MS: f64 = 50.0;

/// The requests of one window.
#[derive(Clone)]
pub(super) struct Call {
    caller: String,
    service: String,
    cluster: &'static str,
    counts: Counts,
    rejections: Rejections,
    statuses: Statuses,
    exchanges: Exchanges,
}

fn histogram(count: u64, latency_ms: u64) -> Vec<u64> {
    let mut histogram = vec![0; latency_bucket(Duration::from_millis(latency_ms))];
    histogram.push(count);
    histogram
}

/// Returns requests that succeed after 10 ms.
pub(super) fn call(caller: &str, service: &str, requests: u64) -> Call {
    Call {
        caller: format!("shop/{caller}"),
        service: format!("shop/{service}"),
        cluster: EAST,
        counts: Counts { latency: histogram(requests, 10), ..Counts::default() },
        rejections: Rejections::default(),
        statuses: Statuses::default(),
        exchanges: Exchanges::default(),
    }
}

/// Returns queries on a pool of connections. Those that are neither answered nor abandoned lose their connection at once.
pub(super) fn queries(caller: &str, service: &str, begun: u64, answered: u64) -> Call {
    let exchanges = Exchanges { begun, latency: histogram(answered, 2), open: 5, ..Exchanges::default() };
    Call { exchanges, ..call(caller, service, 0) }
}

impl Call {
    pub(super) fn failed(mut self, count: u64) -> Self {
        self.counts.failed = count;
        self
    }

    pub(super) fn taking(mut self, latency_ms: u64) -> Self {
        self.counts.latency = histogram(self.counts.total(), latency_ms);
        self
    }

    pub(super) fn answered_with(mut self, code: u32, count: u64) -> Self {
        self.statuses.add(code, count);
        self.rejections.rejected += count;
        self
    }

    pub(super) fn abandoned(mut self, count: u64) -> Self {
        self.exchanges.abandoned = count;
        self
    }

    pub(super) fn opening(mut self, connections: u64) -> Self {
        self.counts.connections = connections;
        self
    }

    pub(super) fn waiting(mut self, connections: u64) -> Self {
        self.exchanges.waiting = connections;
        self
    }

    pub(super) fn to(self, cluster: &'static str) -> Self {
        Self { cluster, ..self }
    }

    /// Lets the caller's circuit breaker refuse the requests.
    pub(super) fn overflowed(mut self) -> Self {
        self.rejections.overflowed = self.counts.total();
        Self { counts: Counts { refused: self.counts.total(), ..Counts::default() }, cluster: "", ..self }
    }
}

pub(super) struct Story {
    sample: Sample,
    /// `None`: the east runs a release that publishes no deviations.
    review: Option<Review>,
}

impl Story {
    /// Begins with a minute of these calls.
    pub(super) fn after(usual: &[Call]) -> Self {
        Self::with_review(Some(Review::default()), usual)
    }

    pub(super) fn of_older_release(usual: &[Call]) -> Self {
        Self::with_review(None, usual)
    }

    fn with_review(review: Option<Review>, usual: &[Call]) -> Self {
        let mut story = Self { sample: Sample::new(3, 1), review };
        story.windows(12, usual);
        story
    }

    /// Gives a service a route, on which the east is the first choice and the other clusters are standbys.
    pub(super) fn with_standbys(mut self, service: &str) -> Self {
        // The first two services of a sample have other routes.
        self.sample.services.extend(["team-0/service-1".to_owned(), format!("shop/{service}")]);
        self
    }

    pub(super) fn windows(&mut self, count: usize, calls: &[Call]) -> Situation {
        (0..count).map(|_| self.window(calls)).fold(Situation::default(), |_, last| last)
    }

    fn window(&mut self, calls: &[Call]) -> Situation {
        let mut table = FlowTable::default();
        for Call { caller, service, cluster, counts, rejections, statuses, exchanges } in calls {
            let key = FlowKey { caller, service, cluster };
            table.record(FlowCounts { key, counts, rejections: *rejections, statuses, exchanges }, || true);
        }
        let mut traffic = table.finish(5000);
        if let Some(review) = &mut self.review {
            review.review(&mut traffic, &[], self.sample.now_ms + 5000);
        }
        let traffic = Part::new(traffic);
        run(&mut self.sample, 5, |from, summary| {
            summary.traffic = if from == 1 { traffic.clone() } else { Part::default() };
            let mut status = (*summary.status).clone();
            status.peers.values_mut().for_each(|peer| peer.link.rtt_ms = Some(ROUND_TRIP_MS));
            summary.status = Part::new(status);
        })
    }
}
