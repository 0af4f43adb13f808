//! The client of control's configuration feed. Proxies and gateways get their configuration from it, and send
//! registrations and reports.
//!
//! The last valid version of each resource is stored on disk and delivered first, so that a process can start without
//! control. If a resource cannot be read or is refused, control learns its key and the reason, and the last valid
//! version stays in force. New roots are applied to the identity of the process before the update is delivered.
//!
//! An [`Update`] has the kinds of [`model::Resource`]. Newer kinds come with it, from `Updates::further`.

mod body;
mod cache;
#[doc(hidden)]
pub mod internal;
mod refusals;
mod stand_in;
mod stream;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use isthmus_mesh::model;
use isthmus_wire::feed as wire;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

pub use self::{body::Body, refusals::RefusalLog};
pub use wire::{
    CaptureEvent, CapturedPorts, ClusterLoadReport, PathFinding, PathReport, Registration, Report, Role,
    ServiceLoadReport, capture_event,
};

use self::internal::FurtherResources;
use crate::{drain::Drain, identity::Identity};

/// The most updates that wait for the receiver. The next one is built only after the last one was acknowledged.
const UPDATE_QUEUE: usize = 2;
/// The most reports that wait for the stream. More are dropped, because only recent reports matter.
const REPORT_QUEUE: usize = 64;
/// The most requests for a trace that wait for the receiver.
const TRACE_QUEUE: usize = 8;

/// The client, as control sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The role of the client.
    pub role: Role,
    /// The name of the workload or gateway, unique in the cluster.
    pub name: String,
    /// The node of a proxy that runs in a pod, or of a node agent; otherwise empty.
    pub node: String,
}

/// A new or changed resource.
#[derive(Clone, Debug, PartialEq)]
pub struct Upsert {
    /// Its key.
    pub key: Arc<str>,
    /// Its version.
    pub version: u64,
    /// Its content.
    pub resource: model::Resource,
    /// The same in a compact form, for a receiver that keeps it.
    pub body: Body,
}

/// A change of the configuration. The receiver must acknowledge it with `ack`.
#[derive(Debug)]
pub struct Update {
    /// New and changed resources.
    pub upserts: Vec<Upsert>,
    /// The keys of removed resources.
    pub removals: Vec<String>,
    /// True if the receiver has the complete configuration of control after this update.
    pub synced: bool,
    /// True if the receiver can start with what it has after this update: that of control, or the last one from disk.
    pub complete: bool,
    /// True if the update comes from disk, before control was reached.
    pub from_disk: bool,
    /// Acknowledges the update.
    pub ack: AckHandle,
}

/// Acknowledges an update. If it is dropped unused, the whole update counts as refused.
#[derive(Debug)]
pub struct AckHandle(oneshot::Sender<Vec<(String, String)>>);

impl AckHandle {
    /// Reports that everything is in force.
    pub fn accept(self) {
        self.refuse(Vec::new());
    }

    /// Reports the keys that are not in force, with the reasons. All others are.
    pub fn refuse(self, refusals: Vec<(String, String)>) {
        let _ = self.0.send(refusals);
    }
}

/// The stream of updates.
#[derive(Debug)]
pub struct Updates {
    queue: mpsc::Receiver<(Update, FurtherResources)>,
    /// Those that are in force with the last update.
    further: FurtherResources,
}

impl Updates {
    /// Returns the next update, or `None` when the process ends.
    pub async fn next(&mut self) -> Option<Update> {
        let (update, further) = self.queue.recv().await?;
        self.further = further;
        Some(update)
    }
}

/// A request of control for a trace.
#[derive(Clone, Debug)]
pub struct TraceCall {
    /// The request to send.
    pub request: wire::TraceRequest,
    stream: mpsc::WeakSender<wire::FeedRequest>,
}

impl TraceCall {
    /// Sends the hops, as JSON, unless the stream that asked for them has ended.
    pub async fn respond(self, hops: Vec<u8>) {
        let result = wire::feed_request::Request::TraceResult(wire::TraceResult { id: self.request.id, hops });
        if let Some(stream) = self.stream.upgrade() {
            let _ = stream.send(wire::FeedRequest { request: Some(result) }).await;
        }
    }
}

/// Sends registrations and reports to control. Clones share the stream.
#[derive(Clone, Debug)]
pub struct Reporter {
    registration: watch::Sender<Option<Registration>>,
    reports: mpsc::Sender<Report>,
    connected: watch::Receiver<bool>,
    traces: broadcast::Sender<TraceCall>,
    subscriptions: watch::Sender<BTreeSet<String>>,
}

impl Reporter {
    /// Asks control for a resource that it sends on request only, now and on each new stream. A subscription has no end,
    /// because an application may keep an address from the resource for as long as it runs.
    pub fn subscribe_to(&self, key: String) {
        self.subscriptions.send_if_modified(|keys| keys.insert(key));
    }

    /// Sets the registration of this workload. It is sent again on each new stream.
    pub fn register(&self, registration: Registration) {
        self.registration.send_if_modified(|current| {
            let changed = current.as_ref() != Some(&registration);
            *current = Some(registration);
            changed
        });
    }

    /// Leaves the registration out of later streams, because another proxy may serve the workload by then.
    pub fn forget_registration(&self) {
        self.registration.send_replace(None);
    }

    /// Sends a report. It is dropped while there is no stream.
    pub fn report(&self, report: Report) {
        if *self.connected.borrow() {
            let _ = self.reports.try_send(report);
        }
    }

    /// Returns the requests of control for traces.
    #[must_use]
    pub fn trace_calls(&self) -> broadcast::Receiver<TraceCall> {
        self.traces.subscribe()
    }

    /// Returns a receiver that is true while a stream to control is open.
    #[must_use]
    pub fn connected(&self) -> watch::Receiver<bool> {
        self.connected.clone()
    }
}

/// Subscribes to control at `host:15012`. A task on the current Tokio runtime keeps the stream open until everything
/// must end.
#[must_use]
pub fn subscribe(
    identity: &Identity,
    control: impl ToString,
    hello: Hello,
    cache_dir: PathBuf,
    drain: Drain,
) -> (Updates, Reporter) {
    subscribe_served_by(String::new(), identity, control, hello, cache_dir, drain)
}

/// As [`subscribe`], for an ambient pod. `node_proxy` is the name in the hello of the proxy that serves it.
#[must_use]
pub fn subscribe_served_by(
    node_proxy: String,
    identity: &Identity,
    control: impl ToString,
    hello: Hello,
    cache_dir: PathBuf,
    drain: Drain,
) -> (Updates, Reporter) {
    let (updates, received) = mpsc::channel(UPDATE_QUEUE);
    let (reports, outgoing) = mpsc::channel(REPORT_QUEUE);
    let (connected, is_connected) = watch::channel(false);
    let registration = watch::Sender::new(None);
    let traces = broadcast::Sender::new(TRACE_QUEUE);
    let subscriptions = watch::Sender::default();
    let links = stream::Channels {
        subscriptions: subscriptions.subscribe(),
        updates,
        reports: outgoing,
        registrations: registration.subscribe(),
        connected,
        traces: traces.clone(),
    };
    let subscriber = stream::Subscriber::new(identity.clone(), control.to_string(), hello, cache_dir, links);
    spawn(subscriber.served_by(node_proxy), drain);
    let updates = Updates { queue: received, further: FurtherResources::default() };
    (updates, Reporter { registration, reports, connected: is_connected, traces, subscriptions })
}

/// Starts the task of a subscription. This function is not generic, so the task is compiled here and not with each caller.
fn spawn(subscriber: stream::Subscriber, drain: Drain) {
    tokio::spawn(subscriber.run(drain));
}
