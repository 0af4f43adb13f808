//! Waits for a signal to stop a command.

use anyhow::Result;
use tokio::signal::unix::{SignalKind, signal};

/// SIGINT, SIGTERM, SIGHUP.
pub struct ShutdownSignal {
    signals: [tokio::signal::unix::Signal; 3],
    is_received: bool,
}

impl ShutdownSignal {
    /// Starts to handle the signals, so that they no longer end the process at once.
    ///
    /// # Errors
    /// Fails if the signal handlers cannot be installed.
    pub fn listen() -> Result<Self> {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(signal);
        Ok(Self { signals: [interrupt?, terminate?, hangup?], is_received: false })
    }

    /// Returns when a signal arrives, and immediately if one has arrived before.
    pub async fn received(&mut self) {
        if self.is_received {
            return;
        }
        let [interrupt, terminate, hangup] = &mut self.signals;
        tokio::select! {
            _ = interrupt.recv() => {},
            _ = terminate.recv() => {},
            _ = hangup.recv() => {},
        }
        self.is_received = true;
    }
}
