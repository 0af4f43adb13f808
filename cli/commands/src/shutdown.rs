//! Waits for a signal to stop a command.

use anyhow::Result;
#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};

/// SIGINT, SIGTERM, SIGHUP. On Windows: Ctrl-C, Ctrl-Break, and the closing of the console.
pub struct ShutdownSignal {
    #[cfg(unix)]
    signals: (Signal, Signal, Signal),
    #[cfg(windows)]
    signals: (CtrlC, CtrlBreak, CtrlClose),
    is_received: bool,
}

impl ShutdownSignal {
    /// Starts to handle the signals, so that they no longer end the process at once.
    ///
    /// # Errors
    /// Fails if the signal handlers cannot be installed.
    pub fn listen() -> Result<Self> {
        #[cfg(unix)]
        let signals =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
        #[cfg(windows)]
        let signals = (ctrl_c()?, ctrl_break()?, ctrl_close()?);
        Ok(Self { signals, is_received: false })
    }

    /// Returns when a signal arrives, and immediately if one has arrived before.
    pub async fn received(&mut self) {
        if self.is_received {
            return;
        }
        let (interrupt, terminate, hangup) = &mut self.signals;
        tokio::select! {
            _ = interrupt.recv() => {},
            _ = terminate.recv() => {},
            _ = hangup.recv() => {},
        }
        self.is_received = true;
    }
}
