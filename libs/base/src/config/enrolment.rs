//! The `enrolment` field of a configuration: where a role finds what it needs for its first certificate.

use std::path::PathBuf;

use isthmus_types::name::TrustDomain;
use serde::{Deserialize, Serialize};

/// The source of the data for enrolment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum EnrolmentSource {
    /// The path of an [`Enrolment`](crate::enrolment::Enrolment) file.
    File(PathBuf),
    /// Files that Kubernetes mounts into the pod.
    Pod(PodEnrolment),
}

impl From<PathBuf> for EnrolmentSource {
    fn from(file: PathBuf) -> Self {
        Self::File(file)
    }
}

/// The files and addresses for enrolment in a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PodEnrolment {
    /// The file with the service account token.
    pub service_account_token: PathBuf,
    /// The file with the roots of the trust domain, PEM.
    pub roots: PathBuf,
    /// The trust domain of the local cluster.
    pub trust_domain: TrustDomain,
    /// The address of control, `host:15012`.
    pub control: String,
}
