//! What only the programs `isthmus` and `isthmus-proxy` need of the settings. It may change.

use std::collections::BTreeMap;

use crate::config::{Settings, pod};

#[doc(hidden)]
impl Settings {
    /// Returns the settings of this pod's sidecar. `files` has the contents of the files that [`pod`] names.
    ///
    /// # Errors
    /// [`pod::ConfigError`] lists everything that is missing or invalid.
    pub fn of_pod(
        environment: &BTreeMap<String, String>,
        files: &BTreeMap<&'static str, String>,
    ) -> Result<Self, pod::ConfigError> {
        pod::parse_settings(environment, files)
    }

    /// Returns the log filter, if one is configured.
    #[must_use]
    pub fn log_filter(&self) -> Option<&str> {
        self.common.log.as_deref()
    }
}
