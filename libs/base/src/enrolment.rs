//! Gets the certificate of a process from the CA in control, and renews it.
//!
//! Outside Kubernetes, the first request is authenticated by an enrolment token and each later one by the current
//! certificate. In a pod, every request is authenticated by the service account token that the kubelet keeps fresh, so
//! that certificates cannot be renewed once the pod is gone.
//!
//! A certificate is renewed after about half of its life, stored on disk, and replaced in place; open connections are
//! not affected. While the CA cannot be reached, the old certificate stays in use until it expires, and one warning
//! says how long that is.

mod ca_client;
mod identity_file;
mod local_roots;
mod pod;
mod renewal;

use std::{
    fmt,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::future::BoxFuture;
use isthmus_types::name::{InvalidName, TrustDomain};
pub use isthmus_wire::identity::AmbientPod;
use serde::{Deserialize, Serialize};

pub use self::renewal::renewal_time;
pub use crate::config::{EnrolmentSource, PodEnrolment};
use crate::{
    backoff::Backoff,
    config::Common,
    disk::{self, DiskError},
    drain::Drain,
    identity::{Identity, LeafError},
    trust::TrustRoots,
};
use ca_client::{CaClient, IssueError};

impl EnrolmentSource {
    /// Reads the current data for enrolment.
    ///
    /// # Errors
    /// [`EnrolError::Disk`], [`EnrolError::BadEnrolment`].
    pub fn read(&self) -> Result<Enrolment, EnrolError> {
        match self {
            Self::File(path) => Enrolment::read(path),
            Self::Pod(pod) => pod.read(),
        }
    }
}

/// What a process needs for its first certificate: a JSON file with mode 0600.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Enrolment {
    /// The trust domain of the local cluster.
    pub trust_domain: TrustDomain,
    /// The roots of the trust domain, PEM.
    pub roots: Vec<String>,
    /// The address of control, `host:15012`.
    pub control: String,
    /// The enrolment token from the CA. It is a secret.
    pub token: String,
}

impl fmt::Debug for Enrolment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Enrolment({} at {})", self.trust_domain, self.control)
    }
}

impl Enrolment {
    /// Reads an enrolment file.
    ///
    /// # Errors
    /// [`EnrolError::Disk`], [`EnrolError::BadEnrolment`].
    pub fn read(path: &Path) -> Result<Self, EnrolError> {
        let invalid = |reason: String| EnrolError::BadEnrolment { path: path.to_owned(), reason };
        let bytes = disk::read(path)?.ok_or_else(|| invalid("there is no such file".into()))?;
        let enrolment: Self = serde_json::from_slice(&bytes).map_err(|error| invalid(error.to_string()))?;
        let roots = enrolment.trust_roots();
        match roots.refused().first() {
            Some(refused) => Err(invalid(refused.to_string())),
            None if roots.roots(&enrolment.trust_domain).is_empty() => Err(invalid("it contains no root".into())),
            None => Ok(enrolment),
        }
    }

    /// Writes an enrolment file, mode 0600.
    ///
    /// # Errors
    /// [`EnrolError::Disk`].
    pub fn write(&self, path: &Path) -> Result<(), EnrolError> {
        let bytes = serde_json::to_vec_pretty(self)
            .map_err(|error| EnrolError::BadEnrolment { path: path.to_owned(), reason: error.to_string() })?;
        Ok(disk::write_atomic(path, &bytes)?)
    }

    /// Returns the roots in the form that the verifier needs.
    #[must_use]
    pub fn trust_roots(&self) -> TrustRoots {
        TrustRoots::from_pem(&self.trust_domain, self.roots.iter().map(String::as_str))
    }
}

/// The reason for which a process has no certificate.
#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    /// The configuration has no `common.enrolment`.
    #[error("the configuration has no `common.enrolment`; set it to an enrolment file, or to the files of a pod")]
    NotConfigured,
    /// The enrolment file is not valid.
    #[error("{path} is not a valid enrolment file: {reason}", path = .path.display())]
    BadEnrolment {
        /// The path of the file.
        path: PathBuf,
        /// Its fault.
        reason: String,
    },
    /// A state file cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The issued certificate cannot be used.
    #[error("the issued certificate cannot be used")]
    Leaf(#[from] LeafError),
    /// A name is not valid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The CA refused. Another attempt with the same token cannot succeed.
    #[error("the CA at {ca} refused a certificate for {workload}: {reason}")]
    Refused {
        /// The process that requested the certificate.
        workload: String,
        /// The address of the CA.
        ca: String,
        /// The reason that the CA gave.
        reason: String,
    },
    /// The process drained before it had a certificate.
    #[error("the process drained before it had a certificate")]
    Drained,
}

/// Returns the identity of this process: from its state directory if the certificate there is still valid, else from
/// the CA, which is asked until it answers. A task on the current Tokio runtime renews it until everything must end.
///
/// # Errors
/// [`EnrolError`] if enrolment is not configured, the CA refuses, the disk fails, or the process drains first.
pub async fn enrol(common: &Common, drain: &Drain) -> Result<Identity, EnrolError> {
    enrol_for(common, None, drain).await
}

/// As [`enrol`], by a node proxy for an ambient pod of its node. `common` has the proxy's enrolment, and the name and the
/// state directory of the pod.
///
/// # Errors
/// As [`enrol`].
pub async fn enrol_on_behalf_of(pod: AmbientPod, common: &Common, drain: &Drain) -> Result<Identity, EnrolError> {
    enrol_for(common, Some(pod), drain).await
}

fn enrol_for<'a>(
    common: &'a Common,
    pod: Option<AmbientPod>,
    drain: &'a Drain,
) -> BoxFuture<'a, Result<Identity, EnrolError>> {
    Box::pin(async move {
        disk::make_dir(&common.state_dir)?;
        let enrolment = common.enrolment.clone().ok_or(EnrolError::NotConfigured)?;
        let client = CaClient::new(common, enrolment, pod)?;
        let identity = match client.saved_identity() {
            Some(identity) => identity,
            None => first_identity(&client, drain).await?,
        };
        tokio::spawn(renewal::run(client, identity.clone(), drain.clone()));
        Ok(identity)
    })
}

async fn first_identity(client: &CaClient, drain: &Drain) -> Result<Identity, EnrolError> {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
    let mut last_reason = String::new();
    loop {
        let reason = match drain.unless_draining(client.request_leaf(None)).await.ok_or(EnrolError::Drained)? {
            Ok(issued) => return client.create_identity(issued),
            Err(IssueError::Refused(reason)) => {
                let workload = client.workload.clone();
                let ca = client.enrolment.control.clone();
                return Err(EnrolError::Refused { workload, ca, reason });
            }
            Err(IssueError::Unavailable(reason)) => reason,
        };
        if reason != last_reason {
            tracing::info!(ca = client.enrolment.control, reason, "waiting for the CA");
            last_reason = reason;
        }
        drain.unless_draining(tokio::time::sleep(backoff.next())).await.ok_or(EnrolError::Drained)?;
    }
}
