//! Who accepts which root, and whose certificate is from which. A rotation takes its next step only when these facts
//! allow it. Pure.
//!
//! Each process reports to its control plane, which names those that lack a root in its summary for the other clusters.
//! Silence never counts as acceptance.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_dashboard::{
    api::Root,
    clip,
    summary::{Part, Trust, Unconfirmed},
};
use isthmus_runtime::trust_report::format_fingerprint;
use isthmus_wire::feed::TrustReport;

use crate::api::{Blocker, RootRow, TrustRow};

/// The number of processes that a summary names for one root.
const MAX_NAMED: usize = 20;
/// The longest name or reason that is taken from a summary.
const MAX_TEXT: usize = 320;

/// A sidecar, gateway or component of the local cluster.
#[derive(Clone, Debug)]
pub struct Process {
    /// Its name.
    pub name: String,
    /// What it reported last, with the roots sorted.
    pub report: Option<Arc<TrustReport>>,
    /// Its connection to control.
    pub contact: Contact,
}

/// The connection of a process to control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It has acknowledged all configuration. For releases that send no report, this stands for accepting all roots.
    InSync,
    /// It has not.
    Behind,
    /// It may be running, but is not connected.
    Disconnected,
    /// It is control itself, to which others may not have reconnected yet.
    Starting,
}

impl Process {
    fn accepts(&self, root: u64) -> bool {
        self.report.as_ref().map_or(self.contact == Contact::InSync, |report| report.roots.binary_search(&root).is_ok())
    }

    fn issuer(&self) -> Option<u64> {
        self.report.as_ref().map(|report| report.issuer)
    }

    fn reason(&self, if_connected: &str) -> String {
        match self.contact {
            Contact::Disconnected => "is not connected to its control plane",
            Contact::Starting => "has just started",
            Contact::InSync if self.report.is_none() => "does not report its certificate (an earlier release?)",
            Contact::InSync | Contact::Behind => if_connected,
        }
        .into()
    }
}

/// Returns the processes that lack each of these roots, for the summary.
#[must_use]
pub fn unconfirmed(processes: &[Process], roots: &[u64]) -> BTreeMap<String, Unconfirmed> {
    let lacking = |root: &u64| {
        let mut lacking = processes.iter().filter(|process| !process.accepts(*root));
        let describe = |process: &Process| (process.name.clone(), process.reason("has not received the root"));
        let named: BTreeMap<_, _> = lacking.by_ref().take(MAX_NAMED).map(describe).collect();
        (!named.is_empty()).then(|| (format_fingerprint(*root), Unconfirmed { named, more: lacking.count() }))
    };
    roots.iter().filter_map(lacking).collect()
}

/// Returns the number of processes with a certificate from each of these roots, for the summary.
#[must_use]
pub fn issued(processes: &[Process], roots: impl Iterator<Item = u64>) -> BTreeMap<String, usize> {
    let count = |root| processes.iter().filter(|process| process.issuer() == Some(root)).count();
    roots.map(|root| (format_fingerprint(root), count(root))).collect()
}

/// What a cluster has reported last.
#[derive(Clone, Debug, Default)]
pub struct ClusterTrust {
    /// The part of its summary; empty if there is none.
    pub summary: Part<Trust>,
    /// True if the summary is current.
    pub reporting: bool,
}

impl ClusterTrust {
    fn unconfirmed(&self, cluster: &str, root: &str) -> Vec<Blocker> {
        let whole = |reason: &str| Blocker { cluster: cluster.into(), process: None, reason: clip(reason, MAX_TEXT) };
        if !self.summary.trusted.contains(root) {
            let silent = "does not report (it is unreachable, or runs an earlier release)";
            return vec![whole(if self.reporting { "has not received the root" } else { silent })];
        }
        let Some(Unconfirmed { named, more }) = self.summary.unconfirmed.get(root) else { return vec![] };
        let named = named.iter().take(MAX_NAMED);
        let named = named.map(|(name, reason)| Blocker { process: Some(clip(name, MAX_TEXT)), ..whole(reason) });
        named.chain((*more > 0).then(|| whole(&format!("has {more} more processes without the root")))).collect()
    }
}

/// The roots and certificates of the mesh, as one replica of control knows them.
#[derive(Clone, Debug, Default)]
pub struct MeshTrust {
    /// The local cluster.
    pub local: String,
    /// True if this is the active replica.
    pub is_active: bool,
    /// All clusters, the local one included.
    pub clusters: BTreeMap<String, ClusterTrust>,
    /// The processes of the local cluster.
    pub processes: Vec<Process>,
}

impl MeshTrust {
    /// Returns all that may reject certificates from a root.
    #[must_use]
    pub fn unconfirmed(&self, root: &str) -> Vec<Blocker> {
        self.clusters.iter().flat_map(|(name, cluster)| cluster.unconfirmed(name, root)).collect()
    }

    /// Returns the local processes that may have a certificate from another root than this one.
    pub fn not_renewed(&self, root: u64) -> impl Iterator<Item = Blocker> {
        self.processes.iter().filter(move |process| process.issuer() != Some(root)).map(|process| Blocker {
            cluster: self.local.clone(),
            process: Some(clip(&process.name, MAX_TEXT)),
            reason: process.reason("still has a certificate from the old root"),
        })
    }

    /// Returns true if a local process may have a certificate from this root.
    pub(crate) fn may_use(&self, root: u64) -> bool {
        self.processes.iter().any(|process| process.issuer().is_none_or(|issuer| issuer == root))
    }

    /// Returns the answer of `/api/trust`.
    #[must_use]
    pub fn rows(&self) -> Vec<TrustRow> {
        let row = |(name, ClusterTrust { summary, reporting }): (&String, &ClusterTrust)| TrustRow {
            cluster: name.clone(),
            reporting: *reporting,
            roots: summary.domain.roots.iter().map(|root| self.root_row(summary, root)).collect(),
            leaves: summary.domain.leaves.clone(),
        };
        self.clusters.iter().map(row).collect()
    }

    fn root_row(&self, summary: &Trust, root: &Root) -> RootRow {
        let unconfirmed = self.unconfirmed(&root.fingerprint);
        let accepts = |cluster: &&String| unconfirmed.iter().all(|blocker| blocker.cluster != **cluster);
        let (fingerprint, source) = (clip(&root.fingerprint, MAX_TEXT), clip(&root.source, MAX_TEXT));
        RootRow {
            root: Root { fingerprint, source, ..*root },
            certificates: summary.issued.get(&root.fingerprint).copied().unwrap_or_default(),
            accepted_by: self.clusters.keys().filter(accepts).cloned().collect(),
            unconfirmed,
        }
    }
}
