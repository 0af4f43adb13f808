//! Carries out what the review of lanes decides. The present leg still stands, so a failed attempt never ends the stream.

use std::{future::poll_fn, task::Poll};

use tokio::time::{Instant, timeout_at};

use super::{
    Mover,
    lane_review::{Sample, Step},
    new_leg::LegError,
};
use crate::upstream::{movable::Driver, path::PathState};

impl Mover {
    /// It relies on [`Driver::run`] to poll it at each tick and after each pong. Only a stream with a lane has a timer here.
    pub(super) async fn lane_review_due(&self, driver: &Driver) {
        let has_news = || self.lane_review.has_news(driver.stream().delivered(), driver.stream().awaits_peer());
        let news = poll_fn(|_| if has_news() { Poll::Ready(()) } else { Poll::Pending });
        match self.lane_review.next_tick() {
            Some(tick) => Box::pin(timeout_at(tick, news)).await.unwrap_or(()),
            None => news.await,
        }
    }

    pub(super) async fn review_lane(&mut self, driver: &Driver) {
        let gateway = self.path.gateway();
        let paths = &self.worker.shared.path_updates;
        let sample = Sample {
            delivered: driver.stream().delivered(),
            awaits_peer: driver.stream().awaits_peer(),
            can_hand_over: driver.stream().is_settled() && !driver.is_released(),
            offer: paths.lanes(gateway, &self.opener.cluster),
            rtt: paths.rtt(gateway, &self.opener.cluster),
        };
        let reason = match self.lane_review.observe(sample, Instant::now()) {
            Some(Step::Move(reason)) => reason,
            Some(Step::Ping) => return driver.ping(),
            None => return,
        };
        // Dialling a lane takes many round trips, for which a repair must not wait.
        let path_fails = self.path.watch().reaches(PathState::Suspect);
        let moved = tokio::select! {
            biased;
            moved = self.attempt(driver, gateway, reason) => moved,
            () = path_fails => Err(LegError::NoPath),
        };
        if let Err(error) = moved {
            tracing::debug!(cluster = %self.opener.cluster, reason = reason.label(), %error, "a connection keeps its leg");
            self.lane_review.on_failure(Instant::now());
        }
    }
}
