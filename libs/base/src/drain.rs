//! Stops a process in two steps: first it drains (nothing new is accepted, open work may finish), then it closes
//! (everything ends).
//!
//! The first SIGTERM or SIGINT starts the drain. SIGHUP does not: logrotate(8) sends it, and so does a closed terminal. A second one, or the end of the grace period, closes. A role that has
//! finished its work ends sooner. A [`Drain`] works across Tokio runtimes.

use std::{io, sync::Arc, time::Duration};

use tokio::sync::watch;

/// The default time from the start of a drain until everything is closed.
pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    Draining(Arc<str>),
    Closed(Arc<str>),
}

/// Tells when the process drains and when it closes. Clones share the state.
#[derive(Clone, Debug)]
pub struct Drain {
    phase: watch::Receiver<Phase>,
    sender: Arc<watch::Sender<Phase>>,
}

/// Starts the drain.
#[derive(Clone, Debug)]
pub struct DrainTrigger(Arc<watch::Sender<Phase>>);

impl Drain {
    /// Creates a drain that has not started.
    #[must_use]
    pub fn new() -> Self {
        let (sender, phase) = watch::channel(Phase::Running);
        Self { phase, sender: Arc::new(sender) }
    }

    /// Creates a drain and its trigger.
    #[must_use]
    pub fn pair() -> (DrainTrigger, Self) {
        let drain = Self::new();
        (drain.trigger(), drain)
    }

    /// Creates a drain that SIGTERM and SIGINT start, and that closes after `grace`. From then on SIGHUP does not end the
    /// process. Call it inside a Tokio runtime that lives as long as the role.
    ///
    /// # Errors
    /// If the system refuses the signal handlers.
    #[cfg(unix)]
    pub fn from_signals(grace: Duration) -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};

        let drain = Self::new();
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hangup = signal(SignalKind::hangup())?;
        let trigger = drain.trigger();
        tokio::spawn(async move {
            loop {
                let name = tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                    _ = hangup.recv() => continue,
                };
                if trigger.is_draining() {
                    trigger.close(&format!("{name} again"));
                } else {
                    trigger.drain(name);
                }
            }
        });
        drain.close_after(grace);
        Ok(drain)
    }

    /// Closes `grace` after the drain has started. Call it inside a Tokio runtime.
    pub fn close_after(&self, grace: Duration) {
        let drain = self.clone();
        let trigger = self.trigger();
        tokio::spawn(async move {
            drain.draining().await;
            tokio::time::sleep(grace).await;
            trigger.close("the grace period is over");
        });
    }

    /// Returns the trigger of this drain.
    #[must_use]
    pub fn trigger(&self) -> DrainTrigger {
        DrainTrigger(self.sender.clone())
    }

    /// Ends when the drain starts, or at once if it has.
    pub async fn draining(&self) {
        self.wait_for(|phase| *phase != Phase::Running).await;
    }

    /// Ends when everything must end, or at once if it must.
    pub async fn closed(&self) {
        self.wait_for(|phase| matches!(phase, Phase::Closed(_))).await;
    }

    /// Returns the output of the future, or `None` if the drain starts first.
    pub async fn unless_draining<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            output = future => Some(output),
            () = self.draining() => None,
        }
    }

    async fn wait_for(&self, condition: impl Fn(&Phase) -> bool) {
        // The sender lives as long as `self`, so this ends only when the phase is reached.
        let _ = self.phase.clone().wait_for(|phase| condition(phase)).await;
    }

    /// Returns true once the drain has started.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        *self.phase.borrow() != Phase::Running
    }

    /// Returns true once everything must end.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Closed(_))
    }

    /// Returns the reason for the drain.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        match &*self.phase.borrow() {
            Phase::Running => None,
            Phase::Draining(reason) | Phase::Closed(reason) => Some(reason.to_string()),
        }
    }
}

impl Default for Drain {
    fn default() -> Self {
        Self::new()
    }
}

impl DrainTrigger {
    /// Starts the drain. If it has started already, the first reason stays.
    pub fn drain(&self, reason: &str) {
        let began = self.0.send_if_modified(|phase| {
            let first = *phase == Phase::Running;
            if first {
                *phase = Phase::Draining(reason.into());
            }
            first
        });
        if began {
            tracing::info!(reason, "draining");
        }
    }

    /// Ends everything now.
    pub fn close(&self, reason: &str) {
        self.0.send_if_modified(|phase| {
            let first = !matches!(phase, Phase::Closed(_));
            if first {
                *phase = Phase::Closed(reason.into());
            }
            first
        });
    }

    /// Returns true once the drain has started.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        *self.0.borrow() != Phase::Running
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_drain_closes_after_its_grace_period_and_keeps_its_first_reason() {
        let (trigger, drain) = Drain::pair();
        drain.close_after(Duration::from_millis(30));
        assert!(!drain.is_draining());
        trigger.drain("first");
        trigger.drain("second");
        drain.draining().await;
        assert_eq!(drain.reason().as_deref(), Some("first"));
        assert!(!drain.is_closed());
        drain.closed().await;
        assert!(drain.unless_draining(std::future::pending::<()>()).await.is_none());
    }
}
