//! What the source exchanges with the rest of control for ambient mode.

use std::sync::Arc;

use isthmus_inject::Values;
use isthmus_kubernetes::Topology;
use tokio::sync::watch;

/// The channels. With the default ones, no pod is ambient.
#[derive(Clone, Default)]
pub struct AmbientChannels {
    /// The injection settings, which say which pods are ambient.
    pub injection: Option<watch::Receiver<Arc<Values>>>,
    /// Receives each topology before the reconciler does, so that the CA knows a pod before its node is told about it.
    pub topology: watch::Sender<Option<Arc<Topology>>>,
}

impl AmbientChannels {
    /// Returns the settings in force.
    pub(super) fn current_injection(&mut self) -> Option<Arc<Values>> {
        self.injection.as_mut().map(|values| Arc::clone(&values.borrow_and_update()))
    }

    /// Waits until the settings change; forever if they cannot.
    pub(super) async fn injection_changed(&mut self) {
        if let Some(values) = &mut self.injection
            && values.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}
