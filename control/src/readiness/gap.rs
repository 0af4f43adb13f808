//! The reasons for which the word of another cluster is missing. Their sentences name no service, so that the simulation
//! prints each once for all the services that it concerns.

use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    readiness::{Finding, Kind, Severity},
};

use super::{peer::Peer, protocol::Content};

/// Why a query has no answer to rely on.
#[derive(Clone, Copy)]
pub(super) enum Gap {
    Pending,
    Silent,
    Failing,
    Refused,
    Invalid,
    LargeQuestion,
    TooManyFindings,
}

impl Gap {
    /// Returns `None` if `content` is current, or is the last word of a cluster that has ceased to report.
    pub(super) fn of(peer: &Peer, content: Option<&Content>) -> Option<Self> {
        match content {
            _ if peer.is_reporting() && peer.is_stale() => Some(Self::Failing),
            None if peer.is_reporting() => Some(Self::Pending),
            None => Some(Self::Silent),
            Some(Content::Refused) => Some(Self::Refused),
            Some(Content::Invalid) => Some(Self::Invalid),
            Some(Content::Needs(_) | Content::Admission(_)) => None,
        }
    }

    /// Returns a finding about `service` in the cluster `local`, which has asked `peer`.
    pub(super) fn finding(
        self,
        subject: &str,
        service: &ServiceName,
        local: &ClusterName,
        peer: &ClusterName,
    ) -> Finding {
        let cause = match self {
            Self::Pending => "has not answered yet",
            Self::Silent => "does not report, or runs a release that cannot be asked",
            Self::Failing => "does not answer",
            Self::Refused => "answers only the clusters to which it exports the service",
            Self::Invalid => "has sent an answer that is invalid or too large",
            Self::LargeQuestion => "cannot be asked about a call with so many labels or methods",
            Self::TooManyFindings => "differs in too many ways to list them all",
        };
        let text = format!("{subject}: {peer} {cause}");
        let mut finding = Finding::new(Severity::Unchecked, Kind::Other, service.clone(), local.clone(), text);
        finding.remedy = match self {
            Self::Pending => "try again in a few seconds".into(),
            Self::Silent => format!("start or upgrade the control plane of {peer}"),
            Self::Failing => format!("read the cause in the log of the control plane of {local}"),
            Self::Refused => format!("add {local} to the consumers of the ServiceExport in {peer}"),
            Self::Invalid => format!("upgrade {local} and {peer} to the same release"),
            Self::LargeQuestion => "test the call with a drill".into(),
            Self::TooManyFindings => "repair the other findings first".into(),
        };
        finding
    }
}
