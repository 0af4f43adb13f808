//! The local side of one session: it matches responses to calls, and removes the session when it is dropped.

use std::sync::Arc;

use isthmus_wire::federation::{Carrier, SessionFrame, session_frame::Body};
use tokio::{sync::mpsc, time::Instant};

use super::{BUSY_QUEUE, Session, Sessions};

/// The local side of an open session. Dropping it closes the session.
pub(crate) struct SessionHandle {
    cluster: String,
    session: Session,
    sessions: Sessions,
}

/// A session that the other side has not accepted yet. Nothing is sent on it.
pub(crate) struct PendingSession(SessionHandle);

impl PendingSession {
    pub(super) fn new(cluster: &str, session: Session, sessions: Sessions) -> Self {
        Self(SessionHandle { cluster: cluster.to_owned(), session, sessions })
    }

    /// Adds the session to those in use. `wire_max` is from the hello of the other member.
    pub(crate) fn open(self, carrier: Carrier, wire_max: u32) -> SessionHandle {
        let Self(mut handle) = self;
        handle.session.carrier = carrier;
        handle.session.wire_max = wire_max;
        let mut peers = handle.sessions.peers.lock();
        let peer = peers.entry(handle.cluster.clone()).or_default();
        peer.sessions.push(handle.session.clone());
        peer.has_exchange |= peer.repairs();
        peer.told = None;
        drop(peers);
        handle.sessions.changed.send_modify(|count| *count += 1);
        handle
    }
}

impl Drop for SessionHandle {
    fn drop(&mut self) {
        let mut peers = self.sessions.peers.lock();
        if let Some(peer) = peers.get_mut(&self.cluster) {
            peer.sessions.retain(|session| session.id != self.session.id);
            peer.round_trip.abandon_call();
            peer.told = None;
            if peer.sessions.is_empty() {
                peers.remove(&self.cluster);
                self.sessions.relay_targets.lock().clear();
            }
        }
        drop(peers);
        self.session.pending_calls.lock().clear();
        self.sessions.changed.send_modify(|count| *count += 1);
    }
}

impl SessionHandle {
    /// Handles responses and reachability. Returns anything else with its id, for the caller to answer.
    pub(crate) fn handle_frame(&self, frame: SessionFrame) -> Option<(u64, Body)> {
        *self.session.last_received.lock() = Instant::now();
        match frame.body? {
            response @ (Body::RaftResponse(_)
            | Body::ProposeResponse(_)
            | Body::RivalResponse(_)
            | Body::SummaryPartReceived(_)
            | Body::SummaryReceipt(_)
            | Body::ControlResponse(_)
            | Body::RepairResponse(_)
            | Body::ProgressResponse(_)
            | Body::Pong(_)) => {
                if let Some(peer) = self.sessions.peers.lock().get_mut(&self.cluster) {
                    peer.round_trip.on_response(frame.id, Instant::now());
                }
                if let Some(caller) = self.session.pending_calls.lock().remove(&frame.id) {
                    let _ = caller.send(response);
                }
                None
            }
            Body::Reachability(reachability) => {
                if let Some(peer) = self.sessions.peers.lock().get_mut(&self.cluster) {
                    peer.has_exchange = reachability.has_exchange;
                    peer.reachable = Some(reachability.clusters.into_iter().collect());
                    self.sessions.relay_targets.lock().clear();
                }
                None
            }
            Body::Alive(_) => None,
            request => Some((frame.id, request)),
        }
    }

    /// Returns true if many frames wait to be sent.
    pub(crate) fn is_busy(&self) -> bool {
        self.session.queued() >= BUSY_QUEUE
    }

    /// Returns what carries the session.
    pub(crate) fn carrier(&self) -> Carrier {
        self.session.carrier
    }

    /// Returns true if the other member relays statements with their extensions, which wire version 1 does not have.
    pub(crate) fn keeps_extensions(&self) -> bool {
        self.session.wire_max > 1
    }

    /// Waits until this member closes the session.
    pub(crate) async fn closed(&self) {
        self.session.close.notified().await;
    }

    /// Sends a frame, unless the queue is full. `id` is that of the request which it answers, or else 0.
    pub(crate) fn send(&self, id: u64, body: Body) {
        self.session.try_send(id, body);
    }

    /// Returns a sender of frames to the other side.
    pub(crate) fn sender(&self) -> mpsc::Sender<Arc<SessionFrame>> {
        self.session.outgoing.clone()
    }
}
