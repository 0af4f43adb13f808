//! Publishes this cluster's statements over one Publish stream to the local federation member. The stream is reopened
//! whenever it ends.
//!
//! On each stream, control first adopts what the federation holds under this cluster's name, and then sends what the
//! member lacks. A heartbeat is signed every second, also without the member, and tells whether the member is connected.
//! A standby replica sends nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use isthmus_kubernetes::leader::LeaderStatus;
use isthmus_mesh::statement::{Heartbeat, Version};
use isthmus_runtime::{
    backoff::Backoff,
    disk::{self, StateFile},
    drain::Drain,
    grpc,
};
use isthmus_wire::federation::{
    PublishResponse, SignedStatement, Snapshot, member_client::MemberClient, publish_response::Outcome,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};

use crate::{
    api::PublisherStatus,
    federation::{
        active::ActiveRole,
        exchange::Exchange,
        publisher::{BUNDLE_KEY, PublishedVersions, Publisher},
    },
    metrics::Metrics,
    reconciler::{Handle, Input, compiler::Contents},
    remote_clusters::version_of,
};

/// Interval between heartbeats (docs/architecture/decisions.md, 25).
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Queue length of the stream to the member.
const IN_FLIGHT: usize = 1024;
/// A statement waits while the queue would exceed this many bytes with extensions as large as its own. A later version
/// may then replace it, and heartbeats do not queue behind 1,024 summaries of 1,000 pods.
const MAX_QUEUED_EXTENSION_BYTES: usize = 4 << 20;
/// Format version of the state file.
const DISK_VERSION: u32 = 1;

/// The content of `epoch.json`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedEpoch {
    /// The last epoch.
    pub epoch: u64,
    /// True if this replica was the active one.
    #[serde(default)]
    #[serde(rename = "speaks")]
    pub active: bool,
}

/// The publish stream of this cluster.
pub struct PublishStream {
    /// Signs and versions the statements.
    pub publisher: Publisher,
    /// The state file of the epoch.
    pub file: StateFile,
    /// The content of the file.
    pub saved: SavedEpoch,
    /// The role of this replica in the leader election.
    pub leader_status: watch::Receiver<LeaderStatus>,
    /// The channel to the local federation member.
    pub channel: Channel,
    /// The content to publish. `None` until the first compilation.
    pub contents: watch::Receiver<Option<Arc<Contents>>>,
    /// The content of the next heartbeat.
    pub heartbeat: watch::Receiver<Heartbeat>,
    /// Versions that the watch stream found under this cluster's name.
    pub published_versions: mpsc::Receiver<PublishedVersions>,
    /// Sends summaries while this replica is active.
    pub exchange: Exchange,
    /// The reconciler.
    pub reconciler: Handle,
    /// The metrics of control.
    pub metrics: Metrics,
}

type PendingSession = BoxFuture<'static, Result<Session, Status>>;

struct Session {
    out: mpsc::Sender<SignedStatement>,
    responses: Streaming<PublishResponse>,
    /// The highest statement number that was sent on this stream.
    last_sent: u64,
    /// True once the member has responded, and so has said whether it keeps extensions.
    has_responded: bool,
    /// The request for this cluster's statements, until they are adopted.
    adoption: Option<BoxFuture<'static, Result<Snapshot, Status>>>,
}

/// What a session receives from the member.
enum Received {
    OwnStatements(Snapshot),
    Response(PublishResponse),
}

/// Returns the saved epoch, or 0 if there is none.
///
/// # Errors
/// Fails if the file exists and cannot be read.
pub fn load_epoch(file: &std::path::Path) -> Result<SavedEpoch, disk::DiskError> {
    Ok(disk::load_cache(file, DISK_VERSION)?.unwrap_or_default())
}

impl PublishStream {
    /// Publishes until the drain.
    pub async fn run(mut self, drain: Drain) {
        let mut heartbeat_timer = tokio::time::interval(HEARTBEAT_INTERVAL);
        heartbeat_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        let mut session: Option<Session> = None;
        let mut opening: Option<PendingSession> = None;
        let mut last_status = PublisherStatus::default();
        let mut role = ActiveRole::new(self.saved.active);
        let mut signing_key = self.exchange.signing_key.subscribe();
        signing_key.mark_changed();
        loop {
            role.update(*self.leader_status.borrow_and_update());
            if self.apply_role(role) {
                opening = Some(open_session(self.channel.clone(), Duration::ZERO));
            } else if !role.is_active() {
                (session, opening) = (None, None);
            }
            self.exchange.is_active.send_replace(role.is_active());
            self.persist_epoch().await;
            self.flush(&mut session);
            self.report_status(session.is_some(), &mut last_status).await;
            tokio::select! {
                () = drain.draining() => return,
                Ok(()) = self.leader_status.changed() => {}
                Ok(()) = signing_key.changed() => self.switch_key(&mut session),
                _ = heartbeat_timer.tick(), if role.is_active() => self.send_heartbeat(&mut session).await,
                changed = self.contents.changed() => match changed {
                    Ok(()) => self.publish(),
                    Err(_) => return,
                },
                Some(versions) = self.published_versions.recv() => self.observe_versions(versions, &mut role, &mut session),
                opened = async { match &mut opening { Some(future) => future.await, None => std::future::pending().await } } => {
                    opening = None;
                    match opened {
                        Ok(opened) => {
                            tracing::info!("connected to the local federation member");
                            self.publisher.resend_bundle();
                            let fetch = self.publisher.own_statements().fetch(self.channel.clone());
                            session = Some(Session { adoption: Some(Box::pin(fetch)), ..opened });
                        }
                        Err(status) => {
                            tracing::debug!(%status, "the local federation member cannot be reached");
                            opening = Some(open_session(self.channel.clone(), backoff.next()));
                        }
                    }
                },
                received = receive(&mut session) => match received {
                    Ok(Some(Received::OwnStatements(held))) => {
                        let mut adoption = self.publisher.own_statements().to_adopt(&held.statements, &held.members);
                        // The member has caught up with the others, so a card that it lacks will not come later.
                        adoption.inherited.get_or_insert_default();
                        if !adoption.deliver(&self.reconciler).await {
                            return;
                        }
                        self.finish_adoption(&held, &mut role, &mut session);
                    }
                    Ok(Some(Received::Response(response))) => {
                        backoff.reset();
                        self.on_response(&response, &mut role, &mut session);
                        self.track_extensions(&response, &mut session);
                    }
                    ended => {
                        let reason = ended.err().map(|status| grpc::error_chain(&status));
                        tracing::warn!(reason, "publish stream to the local federation member closed; reconnecting");
                        // A member of an earlier release may have logged statements whose responses were lost.
                        if session.take().is_some_and(|ended| ended.last_sent > 0 && !ended.has_responded) {
                            self.publisher.suspect_lost_extensions();
                        }
                        opening = Some(open_session(self.channel.clone(), backoff.next()));
                    }
                },
            }
        }
    }

    /// Activates the publisher or makes it step down, as its role demands. Returns true if it became active.
    fn apply_role(&mut self, role: ActiveRole) -> bool {
        if role.is_active() == self.publisher.is_active() {
            return false;
        }
        if role.is_active() {
            self.publisher.activate();
            tracing::info!(epoch = self.publisher.epoch(), "this replica is active: it publishes for the cluster");
        } else {
            self.publisher.step_down();
            tracing::info!("this replica is a standby");
        }
        role.is_active()
    }

    /// Makes this replica a standby if a higher version exists under this cluster's name and this replica is not known
    /// to be the leader: another replica became the leader. Returns true if it did.
    fn yield_if_superseded(&mut self, is_superseded: bool, role: &mut ActiveRole) -> bool {
        let has_yielded = is_superseded && role.yield_if_not_leader();
        if has_yielded {
            self.apply_role(*role);
        }
        has_yielded
    }

    fn switch_key(&mut self, session: &mut Option<Session>) {
        let Some(key) = self.exchange.signing_key.borrow().clone() else { return };
        self.publisher.set_key(key);
        // An answer from before the rotation could call statements of the old key settled.
        if let Some(adoption) = session.as_mut().and_then(|session| session.adoption.as_mut()) {
            *adoption = Box::pin(self.publisher.own_statements().fetch(self.channel.clone()));
        }
    }

    fn publish(&mut self) {
        let contents = self.contents.borrow_and_update().clone();
        if let Some(contents) = contents {
            self.publisher.publish_with_annex(&contents, self.reconciler.annex());
        }
    }

    /// Takes the contents with what was adopted, and makes sure that they replace all that the member holds.
    fn finish_adoption(&mut self, held: &Snapshot, role: &mut ActiveRole, session: &mut Option<Session>) {
        self.publish();
        let versions: BTreeMap<_, _> =
            held.statements.iter().map(|statement| (statement.key.clone(), version_of(statement))).collect();
        self.observe_versions(PublishedVersions::All(versions), role, session);
        self.publisher.supersede(&held.statements);
        self.publisher.keep_settled(held);
        if let Some(session) = session {
            session.adoption = None;
            session.last_sent = 0;
        }
    }

    fn observe_versions(&mut self, versions: PublishedVersions, role: &mut ActiveRole, session: &mut Option<Session>) {
        let is_superseded = match &versions {
            PublishedVersions::One(version) => self.publisher.is_older_than(*version),
            PublishedVersions::All(member_versions) => {
                member_versions.values().any(|version| self.publisher.is_older_than(*version))
            }
        };
        self.yield_if_superseded(is_superseded, role);
        let must_resend = match versions {
            PublishedVersions::One(version) => self.publisher.observe(version),
            PublishedVersions::All(member_versions) => self.publisher.resync(&member_versions),
        };
        if let (true, Some(session)) = (must_resend, session) {
            session.last_sent = 0;
        }
    }

    fn on_response(&mut self, response: &PublishResponse, role: &mut ActiveRole, session: &mut Option<Session>) {
        let outcome = match &response.outcome {
            Some(Outcome::Accepted(_)) => "taken",
            Some(Outcome::Refused(reason)) => {
                tracing::error!(key = response.key, reason, "the local federation member rejected a statement");
                "refused"
            }
            Some(Outcome::HigherEpoch(epoch)) => {
                let is_current = response.epoch == self.publisher.epoch() && *epoch >= response.epoch;
                if self.yield_if_superseded(is_current, role) {
                    self.publisher.observe(Version { epoch: *epoch, number: 0 });
                }
                "higher-epoch"
            }
            None => return,
        };
        self.metrics.statements_published.with_label_values(&[outcome]).inc();
        if self.publisher.on_response(response) {
            tracing::info!(
                epoch = self.publisher.epoch(),
                "a higher version exists under this cluster's name; started a new epoch"
            );
            if let Some(session) = session {
                session.last_sent = 0;
            }
        }
    }

    /// Publishes everything again once the member keeps extensions, if an earlier member did not.
    fn track_extensions(&mut self, response: &PublishResponse, session: &mut Option<Session>) {
        if let Some(session) = session {
            session.has_responded = true;
        }
        if !response.keeps_extensions {
            self.publisher.suspect_lost_extensions();
        } else if self.publisher.restore_extensions() {
            tracing::info!(
                epoch = self.publisher.epoch(),
                "an earlier federation member may have dropped the extensions of statements; started a new epoch"
            );
        }
    }

    /// Writes the epoch to disk, so that the heartbeats of the next run count even without the member.
    async fn persist_epoch(&mut self) {
        let active = self.publisher.is_active();
        let current = SavedEpoch { epoch: self.publisher.epoch(), active };
        // A standby sees many epochs. It only has to save once that it is a standby.
        let is_saved = self.saved == current || (!active && !self.saved.active);
        if is_saved {
            return;
        }
        // The other tasks of control go on while the disk writes.
        let file = self.file.clone();
        if tokio::task::spawn_blocking(move || file.write(DISK_VERSION, &current)).await.unwrap_or(false) {
            self.saved = current;
        }
    }

    /// Returns true if the next run will find the epoch: on disk or, while the disk is full, at the member.
    fn may_send(&self, has_member: bool) -> bool {
        let is_saved = self.saved == SavedEpoch { epoch: self.publisher.epoch(), active: true };
        self.publisher.is_active() && (is_saved || has_member)
    }

    fn flush(&self, session: &mut Option<Session>) {
        let Some(session) = session.as_mut().filter(|_| self.may_send(true)) else { return };
        for statement in self.publisher.outbox_after(session.last_sent) {
            // The member may need the current roots to catch up. All else could replace what is not adopted yet.
            if session.adoption.is_some() && statement.key != BUNDLE_KEY {
                continue;
            }
            let queued = IN_FLIGHT.saturating_sub(session.out.capacity());
            if queued.saturating_mul(statement.extension.len()) > MAX_QUEUED_EXTENSION_BYTES {
                // The responses to what is queued lead to the next flush.
                return;
            }
            let Ok(permit) = session.out.try_reserve() else { return };
            permit.send(statement.clone());
            session.last_sent = statement.number;
        }
    }

    async fn send_heartbeat(&mut self, session: &mut Option<Session>) {
        self.persist_epoch().await;
        if !self.may_send(session.is_some()) {
            return;
        }
        let content = self.heartbeat.borrow().clone();
        let member_error = self.exchange.member_error();
        let heartbeat =
            self.publisher.heartbeat(Heartbeat { federation_up: session.is_some(), member_error, ..content });
        if let Some(session) = session {
            let _ = session.out.try_send(heartbeat.clone());
        }
        self.reconciler.send(Input::LocalHeartbeat(heartbeat)).await;
    }

    async fn report_status(&self, member_connected: bool, last_status: &mut PublisherStatus) {
        let rejected = self.publisher.rejected();
        let status = PublisherStatus {
            active: self.publisher.is_active(),
            member_connected,
            epoch: self.publisher.epoch(),
            pending: self.publisher.pending_count(),
            rejected: rejected.clone(),
            published_operations: self.publisher.published_operations(),
            published_cancellations: self.publisher.published_cancellations(),
        };
        if status != *last_status {
            self.metrics.member_up.set(i64::from(member_connected));
            last_status.clone_from(&status);
            self.reconciler.send(Input::PublisherStatus(status)).await;
        }
    }
}

fn open_session(channel: Channel, delay: Duration) -> PendingSession {
    let at = Instant::now() + delay;
    Box::pin(async move {
        tokio::time::sleep_until(at).await;
        let (out, statements) = mpsc::channel(IN_FLIGHT);
        let responses = MemberClient::new(channel).publish(ReceiverStream::new(statements)).await?.into_inner();
        Ok(Session { out, responses, last_sent: 0, has_responded: false, adoption: None })
    })
}

async fn receive(session: &mut Option<Session>) -> Result<Option<Received>, Status> {
    let Some(Session { responses, adoption, .. }) = session else { return std::future::pending().await };
    let response = async { responses.message().await.map(|response| response.map(Received::Response)) };
    let Some(adoption) = adoption else { return response.await };
    tokio::select! {
        held = adoption => held.map(|held| Some(Received::OwnStatements(held))),
        response = response => response,
    }
}
