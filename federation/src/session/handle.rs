//! The local side of one session: it matches responses to calls, and removes the session when it is dropped.

use std::time::Instant;

use isthmus_wire::federation::{SessionFrame, session_frame::Body};
use tokio::sync::mpsc;

use super::{Session, Sessions};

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

    /// Adds the session to those in use.
    pub(crate) fn open(self) -> SessionHandle {
        let Self(handle) = self;
        let mut peers = handle.sessions.peers.lock();
        peers.entry(handle.cluster.clone()).or_default().sessions.push(handle.session.clone());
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
            if peer.sessions.is_empty() {
                peers.remove(&self.cluster);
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
            | Body::SummaryPartReceived(_)
            | Body::ControlResponse(_)) => {
                if let Some(caller) = self.session.pending_calls.lock().remove(&frame.id) {
                    let _ = caller.send(response);
                }
                None
            }
            Body::Reachability(reachability) => {
                if let Some(peer) = self.sessions.peers.lock().get_mut(&self.cluster) {
                    peer.has_exchange = reachability.has_exchange;
                    peer.reachable = Some(reachability.clusters.into_iter().collect());
                }
                None
            }
            request => Some((frame.id, request)),
        }
    }

    /// Waits until this member closes the session.
    pub(crate) async fn closed(&self) {
        self.session.close.notified().await;
    }

    /// Returns a sender of frames to the other side.
    pub(crate) fn sender(&self) -> mpsc::Sender<SessionFrame> {
        self.session.outgoing.clone()
    }
}
