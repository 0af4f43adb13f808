//! The client's side of a movable stream: it decides when the stream needs another leg, and when to give up.

mod lane_review;
mod lanes;
mod new_leg;
mod reason;
mod vanished;
mod zone_review;

use std::{future::poll_fn, net::SocketAddr, pin::pin, rc::Rc, task::Poll, time::Duration};

use isthmus_mesh::{internal::close_reason::CloseReason, model::internal::Ejection, name::ServiceName};
use isthmus_runtime::backoff::Backoff;
use isthmus_wire::{
    movable::{BREAK_GRACE, Move, Position},
    tunnel::{Accept, Header},
};
use tokio::time::{Instant, timeout, timeout_at};

use self::{
    lane_review::LaneReview,
    new_leg::{LegError, LegOpener},
    reason::Reason,
    vanished::Vanished,
    zone_review::ZoneReview,
};
use crate::{
    clock::now,
    log_limit::LogLimit,
    snapshot::Snapshot,
    upstream::{
        connect::TunnelledStream,
        movable::{Driver, Role, stream_key},
        path::{CurrentPath, Ends, LastMove, LegPath, PathState, PathWatch},
        pool::remote::RemotePoolKey,
    },
    worker::Worker,
};

/// A lost leg is replaced within the outage timeout and this time after its last sign of life, or the stream is reset. After
/// an outage, a restarted gateway first has to dial its tunnels.
const REPAIR_MARGIN: Duration = Duration::from_secs(5);
/// The shortest and the longest pause after an attempt that has failed.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a refusal, while the old leg still stands.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(3);
/// How long a stream without a leg waits before it heeds an ejection of the local cluster, and how often it looks for one. The
/// word of a single other cluster is enough for that, so a lie must not break the streams of a gateway that only restarts.
const EJECTION_WAIT: Duration = Duration::from_secs(5);
/// The time in which the path updates catch up with a leg that has just been answered.
const PAUSE_AFTER_MOVE: Duration = Duration::from_millis(250);
/// A stream that loses more legs within [`LOSS_WINDOW`] is reset. A gateway that evicts a stalled stream would otherwise get
/// the same bytes again and again.
const MAX_LOSSES: u32 = 16;
const LOSS_WINDOW: Duration = Duration::from_secs(30);
/// The result of a move that has failed, in metrics.
const RESET: &str = "reset";

/// How a connection was opened.
pub(super) struct FirstLeg<'a> {
    pub(super) key: &'a RemotePoolKey,
    pub(super) header: &'a Header,
    pub(super) accept: &'a Accept,
    pub(super) gateway: SocketAddr,
    /// True if it carries one TCP connection of a client.
    pub(super) is_opaque: bool,
}

/// Starts the driver of a new connection if its stream is movable, and returns its path.
pub(super) fn start(worker: &Rc<Worker>, stream: &mut TunnelledStream, first: &FirstLeg<'_>) -> CurrentPath {
    let leg = LegPath::new(&worker.shared.path_updates, first.gateway, &first.key.cluster, &first.accept.tunnel);
    let (channel, tls) = stream.stream_mut().get_mut();
    let Some(driver) = channel.start(Role::Client) else { return CurrentPath::new(leg, false) };
    let Some(key) = stream_key(tls).filter(|_| first.accept.movable) else {
        // The proxies have agreed before they could know that a gateway is of an earlier release.
        driver.pin();
        isthmus_http::task::spawn(async move { driver.run(pin!(std::future::pending::<()>())).await });
        return CurrentPath::new(leg, false);
    };
    // Gateways of 0.4.0 do not state their timeout, so the default applies.
    if first.accept.outage_timeout_seconds > 0 {
        driver.set_outage_timeout(Duration::from_secs(first.accept.outage_timeout_seconds.into()));
    }
    let path = CurrentPath::new(leg, true);
    let mut mover = Mover {
        worker: Rc::clone(worker),
        service: first.key.service.clone(),
        opener: LegOpener::new(key, first),
        path: path.clone(),
        previous: None,
        zone_review: ZoneReview::new(),
        lane_review: LaneReview::new(Instant::now()),
        losses: 0,
        losses_since: Instant::now(),
    };
    // A drain waits for the delivery of an upload's last bytes, but not for the connections of a pool.
    let in_flight = first.is_opaque.then(|| worker.shared.in_flight.enter());
    isthmus_http::task::spawn(async move {
        driver.run(pin!(mover.run(&driver))).await;
        let buried_reset = driver.is_reset_buried().then(|| driver.stream().position(Move::Repair));
        drop(driver);
        drop(in_flight);
        if let Some(position) = buried_reset {
            Box::pin(mover.repeat_reset(position)).await;
        }
    });
    path
}

struct Mover {
    worker: Rc<Worker>,
    service: ServiceName,
    opener: LegOpener,
    path: CurrentPath,
    /// The leg before a handover, which matters until both ends have read it.
    previous: Option<PathWatch>,
    zone_review: ZoneReview,
    lane_review: LaneReview,
    losses: u32,
    losses_since: Instant,
}

impl Mover {
    /// Returns when the stream must be reset.
    async fn run(&mut self, driver: &Driver) {
        loop {
            self.previous.take_if(|_| driver.stream().is_settled());
            tokio::select! {
                biased;
                () = self.trouble(driver) => {}
                () = self.zone_review_due(driver) => {
                    Box::pin(self.review_zones(driver)).await;
                    continue;
                }
                () = self.lane_review_due(driver) => {
                    Box::pin(self.review_lane(driver)).await;
                    continue;
                }
            }
            // It is boxed, because most streams never move.
            if let Err(error) = Box::pin(self.relocate(driver)).await {
                self.log_reset(driver, &error);
                return self.count(driver, Reason::Loss, Err(error.close_reason()));
            }
            pause(driver, PAUSE_AFTER_MOVE).await;
        }
    }

    /// It relies on [`Driver::run`] to poll it at each tick.
    async fn zone_review_due(&self, driver: &Driver) {
        let is_due = || self.zone_review.is_due(driver.stream().carried());
        poll_fn(|_| if is_due() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Hands the stream over if the zones suggest another way. The present leg works, so a failure changes nothing.
    async fn review_zones(&mut self, driver: &Driver) {
        let may_move = self.zone_review.begin(driver.stream().carried(), Instant::now());
        if !may_move || !driver.stream().is_settled() || driver.is_released() {
            return;
        }
        let Some(gateway) = self.gateway(Reason::Zone, None).filter(|gateway| self.is_better_way(*gateway)) else {
            return;
        };
        self.zone_review.record_attempt(Instant::now());
        if let Err(error) = self.attempt(driver, gateway, Reason::Zone).await {
            tracing::debug!(cluster = %self.opener.cluster, %gateway, %error, "a connection keeps its gateways");
        }
    }

    fn is_better_way(&self, gateway: SocketAddr) -> bool {
        let shared = &self.worker.shared;
        let snapshot = shared.snapshot.load();
        let ends =
            Ends { cluster: &self.opener.cluster, zone: snapshot.zone(), endpoint_zone: self.opener.endpoint_zone() };
        shared.path_updates.is_better_way(gateway, self.path.gateway(), &self.path.tunnel(), &ends)
    }

    /// Completes when there may be a reason to move.
    async fn trouble(&self, driver: &Driver) {
        let previous_fails = async {
            match &self.previous {
                Some(previous) => Box::pin(previous.clone().reaches(PathState::Suspect)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = driver.leg_lost() => {}
            () = self.path.watch().reaches(PathState::Draining) => {}
            () = previous_fails => {}
        }
    }

    fn reason(&self, driver: &Driver) -> Option<Reason> {
        let current = self.path.watch();
        let previous = self.previous.as_ref().filter(|_| !driver.stream().is_settled());
        if driver.stream().needs_leg() {
            Some(Reason::Loss)
        } else if previous.into_iter().chain([&current]).any(|leg| leg.has_reached(PathState::Suspect)) {
            Some(Reason::Silence)
        } else {
            current.has_reached(PathState::Draining).then_some(Reason::Drain)
        }
    }

    /// Returns when the stream has moved, or has no reason to move any more.
    async fn relocate(&mut self, driver: &Driver) -> Result<(), LegError> {
        let mut backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
        let patience = driver.stream().outage_timeout().unwrap_or_default() + REPAIR_MARGIN;
        let mut silent_since = None;
        let mut failed = None;
        let mut vanished = Vanished::default();
        while let Some(reason) = self.reason(driver) {
            silent_since = (reason != Reason::Drain).then(|| silent_since.unwrap_or_else(Instant::now));
            // A leg that is only silent may recover, and its gateway decides how long it waits.
            let deadline = silent_since.filter(|_| reason == Reason::Loss).map(|since| since + patience);
            let waited = silent_since.map_or(Duration::ZERO, |since| since.elapsed());
            if ends_by_ejection(&self.worker.shared.snapshot.load(), reason, waited) {
                return Err(LegError::Ejected);
            }
            let Some(gateway) = self.gateway(reason, failed) else {
                let has_news = || self.reason(driver) != Some(reason) || self.gateway(reason, None).is_some();
                let news = self.worker.shared.path_updates.wait_until(has_news);
                match deadline {
                    Some(deadline) => {
                        let waiting = timeout_at(deadline.min(Instant::now() + EJECTION_WAIT), news).await;
                        if waiting.is_err() && Instant::now() >= deadline {
                            return Err(LegError::NoPath);
                        }
                    }
                    None => tokio::select! {
                        () = news => {}
                        () = driver.leg_lost() => {}
                    },
                }
                vanished = Vanished::default();
                continue;
            };
            let Err(error) = self.attempt(driver, gateway, reason).await else {
                return if reason == Reason::Loss { self.record_loss() } else { Ok(()) };
            };
            tracing::debug!(cluster = %self.opener.cluster, %gateway, %error, "a connection has not got a new leg");
            failed = Some(gateway);
            let is_refused = error.is_refusal();
            let has_vanished = vanished.observe(driver.has_leg_ended(), &error, Instant::now());
            match deadline {
                Some(deadline) if is_refused || has_vanished || Instant::now() >= deadline => return Err(error),
                Some(_) => tokio::time::sleep(backoff.next()).await,
                None => pause(driver, if is_refused { PAUSE_AFTER_REFUSAL } else { backoff.next() }).await,
            }
        }
        Ok(())
    }

    /// Returns a local gateway whose path works, and if possible not the gateway that has just failed.
    fn gateway(&self, reason: Reason, failed: Option<SocketAddr>) -> Option<SocketAddr> {
        let worst = if reason == Reason::Loss { PathState::Overdue } else { PathState::Up };
        let find = |excluded| self.worker.shared.gateway_to(&self.opener.cluster, excluded, worst);
        find(failed).or_else(|| find(None))
    }

    async fn attempt(&mut self, driver: &Driver, gateway: SocketAddr, reason: Reason) -> Result<(), LegError> {
        let is_lane = reason == Reason::Heavy;
        let position = driver.stream().position(reason.wanted());
        let leg = self.opener.open(&self.worker.shared, gateway, position, is_lane).await?;
        let is_adopted = driver.adopt(leg.socket, leg.number, leg.kind, leg.received);
        let last_move = LastMove { accept: leg.accept, reason: reason.label(), is_lane };
        self.previous = Some(self.path.replace(leg.path, last_move));
        self.lane_review.on_move(reason, driver.stream().delivered(), Instant::now());
        let result = match leg.kind {
            _ if !is_adopted => Err(CloseReason::Lost),
            Move::Handover => Ok("handover"),
            Move::Repair => Ok("repair"),
        };
        self.count(driver, reason, result);
        Ok(())
    }

    /// Tells a server that has not read up to the reset. It would otherwise wait for a repair until the outage timeout.
    async fn repeat_reset(&mut self, position: Position) {
        tokio::time::sleep(BREAK_GRACE).await;
        let Some(gateway) = self.gateway(Reason::Loss, None) else { return };
        // A server that has seen the reset refuses the leg.
        if let Ok(leg) = self.opener.open(&self.worker.shared, gateway, position, false).await {
            Driver::repeat_reset(leg.socket);
        }
    }

    fn record_loss(&mut self) -> Result<(), LegError> {
        if self.losses_since.elapsed() > LOSS_WINDOW {
            self.losses_since = Instant::now();
            self.losses = 0;
        }
        self.losses += 1;
        if self.losses > MAX_LOSSES { Err(LegError::TooManyLosses) } else { Ok(()) }
    }

    /// Warns once a minute, because a gateway takes many connections with it.
    fn log_reset(&self, driver: &Driver, error: &LegError) {
        static LOG_LIMIT: LogLimit = LogLimit::new();
        let cluster = &self.opener.cluster;
        let reason = error.to_string();
        if !driver.is_released() && LOG_LIMIT.allows(now()) {
            tracing::warn!(%cluster, reason, "a connection is reset: it cannot be repaired");
        } else {
            tracing::debug!(%cluster, reason, "a connection is reset: it cannot be repaired");
        }
    }

    /// Counts a move by its kind, or a reset by its reason.
    fn count(&self, driver: &Driver, reason: Reason, result: Result<&str, CloseReason>) {
        // Pools drop their idle connections when a path fails, and nobody cares what becomes of those.
        if !driver.is_released() {
            let labels = [self.opener.cluster.as_str(), reason.label(), result.unwrap_or(RESET)];
            self.worker.telemetry.borrow().metrics.moves.with_label_values(&labels).inc();
            if let Err(close_reason) = result {
                self.worker.connections.count_closed(Some(&self.service), close_reason);
            }
        }
    }
}

/// Returns true if a stream stops waiting for a repair, because no cluster will accept the local one again.
fn ends_by_ejection(snapshot: &Snapshot, reason: Reason, waited: Duration) -> bool {
    reason == Reason::Loss && waited >= EJECTION_WAIT && snapshot.further::<Ejection>().is_some()
}

/// Waits for some time, or until the leg is lost.
async fn pause(driver: &Driver, time: Duration) {
    let _ = timeout(time, driver.leg_lost()).await;
}

#[cfg(test)]
mod tests;
