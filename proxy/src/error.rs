//! The errors that end a sidecar.

/// The reason why a sidecar cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The settings contradict `cluster_proxy`.
    #[error(
        "cluster_proxy needs the namespace isthmus-system and the service account cluster-proxy, and neither ingress nor \
         capture"
    )]
    InvalidClusterProxy,
    /// The admin port is in use, or cannot be opened.
    #[error(transparent)]
    Admin(#[from] isthmus_runtime::admin::AdminError),
    /// Enrolment failed.
    #[error(transparent)]
    Enrol(#[from] isthmus_runtime::enrolment::EnrolError),
    /// A port, thread or file could not be opened.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// The error of the system.
        source: std::io::Error,
    },
    /// A metric could not be registered.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
}

impl Error {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}
