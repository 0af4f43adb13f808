//! The injection settings in force. The webhook adds sidecars and gates by them, and the topology derives from them which
//! pods are ambient.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use isthmus_inject::Values;
use isthmus_runtime::{config, drain::Drain};
use tokio::sync::watch;

use crate::error::Error;

/// Interval at which the injection settings are read again. The kubelet updates a mounted ConfigMap within a minute.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The settings, and their file.
pub(super) struct InjectionValues {
    file: PathBuf,
    /// For the webhook.
    pub(super) current: Arc<ArcSwap<Values>>,
    /// For those that act on a change.
    pub(super) changes: watch::Sender<Arc<Values>>,
}

impl InjectionValues {
    /// Reads the settings.
    ///
    /// # Errors
    /// [`Error::Injection`].
    pub(super) fn read(file: &Path) -> Result<Self, Error> {
        let values = Arc::new(read_values(file).map_err(|reason| Error::Injection { file: file.to_owned(), reason })?);
        let current = Arc::new(ArcSwap::new(Arc::clone(&values)));
        Ok(Self { file: file.to_owned(), current, changes: watch::Sender::new(values) })
    }

    /// Applies changed settings until the drain. Invalid ones are logged, and the last valid ones stay in force.
    pub(super) async fn follow(self, drain: Drain) {
        let Self { file, current, changes } = self;
        let mut last_error = String::new();
        while drain.unless_draining(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            match read_values(&file) {
                Ok(new) if new != **current.load() => {
                    tracing::info!(file = %file.display(), "applied new injection settings");
                    let new = Arc::new(new);
                    current.store(Arc::clone(&new));
                    changes.send_replace(new);
                    last_error.clear();
                }
                Ok(_) => last_error.clear(),
                Err(reason) => {
                    if reason != last_error {
                        tracing::error!(file = %file.display(), reason, "the injection settings are invalid; the last valid ones stay in force");
                        last_error = reason;
                    }
                }
            }
        }
    }
}

fn read_values(file: &Path) -> Result<Values, String> {
    let text = config::load_text(file).map_err(|error| error.to_string())?;
    Values::from_mesh_yaml(&text).map_err(|error| error.to_string())
}
