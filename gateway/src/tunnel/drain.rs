//! The end of a tunnel's use: its peer drains, or this gateway has retired it.

use std::time::Instant;

use super::Tunnel;
use crate::{drain_gate::HANDOVER_TIMEOUT, transport::connection::CloseCode};

/// The progress of a drain: of the peer, or of this tunnel alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DrainState {
    /// The tunnel is in normal use.
    Active,
    /// The drain was announced at this time. Streams are still accepted if there is no other tunnel.
    Draining(Instant),
    /// The peer refuses new streams.
    Refusing,
}

impl Tunnel {
    /// Returns true once the peer drains or the tunnel is retired.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        *self.drain_state.borrow() != DrainState::Active
    }

    /// Records that the drain was announced at `now`.
    pub fn mark_draining(&self, now: Instant) {
        self.drain_state.send_if_modified(|state| {
            let is_new = *state == DrainState::Active;
            if is_new {
                *state = DrainState::Draining(now);
            }
            is_new
        });
    }

    /// Records that the peer refused a stream because it drains.
    pub fn mark_refusing(&self) {
        self.drain_state.send_replace(DrainState::Refusing);
    }

    /// Drains the tunnel, and lets it be closed once no stream is open.
    pub fn retire(&self, now: Instant) {
        self.retired_at.lock().get_or_insert(now);
        self.mark_draining(now);
    }

    /// Returns when the tunnel was retired.
    #[must_use]
    pub fn retired_at(&self) -> Option<Instant> {
        *self.retired_at.lock()
    }

    /// Returns true if the draining peer still accepts streams when there is no other tunnel.
    #[must_use]
    pub fn accepts_handover(&self, now: Instant) -> bool {
        matches!(*self.drain_state.borrow(), DrainState::Draining(at) if now.saturating_duration_since(at) < HANDOVER_TIMEOUT)
    }

    /// Ends when the drain is announced.
    pub async fn draining(&self) {
        // The sender lives as long as `self`.
        let _ = self.drain_state.subscribe().wait_for(|state| *state != DrainState::Active).await;
    }

    /// Returns true if the peer closed the tunnel at the end of its drain.
    #[must_use]
    pub fn closed_by_drain(&self) -> bool {
        match self.connection.quic_error() {
            Some(quinn::ConnectionError::ApplicationClosed(close)) => close.error_code == CloseCode::Drained.into(),
            Some(_) => false,
            // TCP closes without a reason.
            None => self.is_draining() && self.connection.is_closed_by_peer(),
        }
    }
}
