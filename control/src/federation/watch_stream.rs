//! Follows the Watch stream of the local federation member, and resumes it from the last revision.
//!
//! [`RemoteState`] verifies the events and keeps the last valid statements on disk. The reconciler gets all remote
//! clusters as one value.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::StreamExt;
use isthmus_mesh::statement::content_index::service_of_key;
use isthmus_runtime::{backoff::Backoff, drain::Drain};
use isthmus_wire::{
    federation::{WatchEvent, WatchRequest, member_client::MemberClient, watch_event::Event},
    signing::MAX_BATCH,
};
use tokio::{sync::mpsc, time::Instant};
use tonic::{Status, transport::Channel};

use crate::{
    federation::{
        exchange::Exchange,
        own_statements::OwnStatements,
        publisher::PublishedVersions,
        remote_state::{RemoteState, StateFiles},
    },
    metrics::Metrics,
    reconciler::{Handle, Input, Message},
};

/// Changes within this time reach the reconciler together.
const DEBOUNCE: Duration = Duration::from_millis(5);
/// Each compilation looks at all clusters. So while exports and summaries keep changing, the reconciler gets them after
/// this time for each cluster.
const PAUSE_PER_CLUSTER: Duration = Duration::from_millis(1);
/// The largest event, in bytes. A member of an earlier release sends the statements of all clusters in one event.
const MAX_EVENT_SIZE: usize = 256 << 20;

/// The watch stream of this cluster.
pub struct WatchStream {
    /// The verified statements.
    pub state: RemoteState,
    /// The state files.
    pub files: StateFiles,
    /// The channel to the local federation member.
    pub channel: Channel,
    /// Receives the versions that were found under this cluster's name.
    pub published_versions: mpsc::Sender<PublishedVersions>,
    /// Reads the statements of this cluster in a snapshot.
    pub own_statements: OwnStatements,
    /// Verifies summaries with the keys of the other clusters.
    pub exchange: Exchange,
    /// The reconciler.
    pub reconciler: Handle,
    /// The metrics of control.
    pub metrics: Metrics,
}

/// When changes are to be sent to the reconciler and written to disk.
#[derive(Default)]
struct Deadlines {
    reconciler: Option<Instant>,
    disk: Option<Instant>,
    /// The end of the pause after the last changes that the reconciler got.
    pause: Option<Instant>,
}

fn bring_forward(deadline: &mut Option<Instant>, at: Instant) {
    *deadline = Some(deadline.map_or(at, |earlier| earlier.min(at)));
}

impl WatchStream {
    /// Watches until the drain.
    pub async fn run(mut self, drain: Drain) {
        let mut deadlines = Deadlines::default();
        if self.state.is_loaded() {
            self.send_remote_clusters().await;
        }
        let watching = async {
            let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
            loop {
                let result = self.session(&mut deadlines, &mut backoff).await;
                tracing::debug!(reason = ?result.err(), "watch stream to the local federation member closed; reconnecting");
                self.reconciler.send(Input::WatchClosed).await;
                self.run_due(&mut deadlines).await;
                tokio::time::sleep(backoff.next()).await;
            }
        };
        tokio::select! {
            () = drain.draining() => {}
            () = watching => {}
        }
        self.files.save_all(&mut self.state).await;
        self.files.attempted().await;
    }

    async fn session(&mut self, deadlines: &mut Deadlines, backoff: &mut Backoff) -> Result<(), Status> {
        let (revision, history) = self.state.watch_position();
        self.state.abandon_snapshot();
        let request = WatchRequest { revision, history, accepts_parts: true, ..WatchRequest::default() };
        let mut client = MemberClient::new(self.channel.clone()).max_decoding_message_size(MAX_EVENT_SIZE);
        let mut events = client.watch(request).await?.into_inner().ready_chunks(MAX_BATCH);
        loop {
            let next = [deadlines.reconciler, deadlines.disk].into_iter().flatten().min();
            tokio::select! {
                arrived = events.next() => {
                    let Some(arrived) = arrived else { return Ok(()) };
                    let mut result = Ok(());
                    let arrived: Vec<_> = arrived.into_iter().map_while(|event| event.map_err(|status| result = Err(status)).ok()).collect();
                    if !arrived.is_empty() {
                        backoff.reset();
                    }
                    self.handle_events(arrived, deadlines).await;
                    result?;
                }
                () = async { match next { Some(at) => tokio::time::sleep_until(at).await, None => std::future::pending().await } } => {
                    self.run_due(deadlines).await;
                }
            }
        }
    }

    async fn handle_events(&mut self, events: Vec<WatchEvent>, deadlines: &mut Deadlines) {
        let is_transient = |event: &WatchEvent| matches!(event.event, Some(Event::Status(_) | Event::Heartbeat(_)));
        let (transient, changes): (Vec<_>, Vec<_>) = events.into_iter().partition(is_transient);
        if !changes.is_empty() {
            let are_of_services = changes.iter().all(|change| {
                matches!(&change.event, Some(Event::Statement(statement)) if service_of_key(&statement.key).is_some())
            });
            let effect = self.state.apply(changes, &self.metrics);
            // A standby serves proxies too, and must know this cluster's drains before it knows the other clusters.
            if let Some(own) = &effect.own_statements {
                let adoption =
                    self.own_statements.to_adopt(own, self.state.rotated_members().map(|(_, record)| record));
                adoption.deliver(&self.reconciler).await;
            }
            for version in effect.published_versions {
                let _ = self.published_versions.send(version).await;
            }
            if effect.changed {
                let soon = Instant::now() + DEBOUNCE;
                let pause = deadlines.pause.filter(|end| are_of_services && *end > soon);
                bring_forward(&mut deadlines.reconciler, pause.unwrap_or(soon));
            }
            bring_forward(&mut deadlines.disk, Instant::now() + StateFiles::delay(&self.state));
        }
        let mut heartbeats = vec![];
        for event in transient {
            match event.event {
                Some(Event::Status(status)) => self.reconciler.send(Input::FederationStatus(status)).await,
                Some(Event::Heartbeat(heartbeat)) => heartbeats.push(heartbeat),
                _ => {}
            }
        }
        let outcomes = self.state.verify_each(&heartbeats);
        for (heartbeat, outcome) in heartbeats.into_iter().zip(outcomes) {
            if self.accept(outcome) {
                self.reconciler.send(Input::Heartbeat(heartbeat)).await;
            }
        }
    }

    fn accept<E: std::fmt::Display>(&self, outcome: Result<(), E>) -> bool {
        if let Err(error) = &outcome {
            tracing::warn!(%error, "rejected a heartbeat");
            self.metrics.statements_received.with_label_values(&["forged"]).inc();
        }
        outcome.is_ok()
    }

    /// Sends and writes what is due.
    async fn run_due(&mut self, deadlines: &mut Deadlines) {
        let now = Instant::now();
        if deadlines.reconciler.is_some_and(|at| at <= now) {
            deadlines.reconciler = None;
            let clusters = self.exchange.remote_clusters().memberships.len();
            deadlines.pause = Some(now + PAUSE_PER_CLUSTER * clusters as u32);
            self.send_remote_clusters().await;
        }
        if deadlines.disk.is_some_and(|at| at <= now) {
            deadlines.disk = None;
            self.files.save(&mut self.state).await;
        }
    }

    async fn send_remote_clusters(&self) {
        self.send_rotated_members().await;
        let clusters = Arc::new(self.state.remote_clusters());
        self.exchange.set_remote_clusters(Arc::clone(&clusters));
        self.reconciler.send(Input::RemoteClusters(clusters)).await;
    }

    async fn send_rotated_members(&self) {
        if self.exchange.rotated_members.borrow().iter().eq(self.state.rotated_members()) {
            return;
        }
        let members: BTreeMap<_, _> =
            self.state.rotated_members().map(|(name, record)| (name.clone(), record.clone())).collect();
        self.exchange.rotated_members.send_replace(members.clone());
        self.reconciler.tell(Message::RotatedMembers(members)).await;
    }
}
