//! The inputs of an [`Arbiter`](super::Arbiter).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::gate::GateReport;
use crate::{
    failover_policy::{SingleActive, SwitchMode},
    model::ClusterHealth,
    name::ClusterName,
    statement::single_active::{Decision, Record, Report, Request, View},
};

/// What one cluster knows about one service at one moment.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Facts {
    /// False while control still waits for the other members to become known, or if another replica of control decides.
    pub may_decide: bool,
    /// True once control has run for so long that an export or a proxy that it lacks is really gone.
    pub is_settled: bool,
    /// True if this cluster has started or joined a mesh.
    pub is_in_mesh: bool,
    /// True if it knows that the mesh has gone on without it.
    pub is_expelled: bool,
    /// True if it votes in the federation.
    pub is_voter: bool,
    /// False if no gateway tells it which clusters can be reached.
    pub has_gateway: bool,
    /// What the policies ask for.
    pub policy: Option<SingleActive>,
    /// True if they say that the database's manager fences an old primary.
    pub manager_fences: bool,
    /// True if this cluster has the service, and no constraint rules it out.
    pub has_service: bool,
    /// True if the service has a ready endpoint here.
    pub is_ready: bool,
    /// True if its endpoints here have served without a fence until now.
    pub was_unfenced: bool,
    /// The other members of the mesh.
    pub members: BTreeMap<ClusterName, Member>,
    /// The decisions that an operator's command has read in other clusters, which the federation may not reach.
    pub relayed: Vec<Decision>,
    /// The record that outlives control. `None`: it is not known, or another replica of control may change it.
    pub stored: Option<Record>,
    /// The local proxies that serve the service, with the last report on each of their streams.
    pub servers: BTreeMap<String, Vec<Option<GateReport>>>,
    /// The wall clock.
    pub unix_ms: u64,
}

/// Another member of the mesh, by its last statements that have arrived.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Member {
    /// Its health as seen from here.
    pub health: ClusterHealth,
    /// False until any of its statements has arrived.
    pub is_known: bool,
    /// True if its release is before 0.5.0, so that it neither reports nor consents.
    pub is_legacy: bool,
    /// True if its policies apply here.
    pub is_operator: bool,
    /// True if it votes in the federation. Other members may be laptops, which are often switched off.
    pub is_voter: bool,
    /// True if it exports the service, and no constraint rules it out.
    pub has_service: bool,
    /// True if the service has a ready endpoint there.
    pub is_ready: bool,
    /// Its report.
    pub report: Option<Arc<Report>>,
    /// The challenges to which it consents.
    pub consents: BTreeSet<u64>,
    /// What a member of 0.4.0 publishes in place of a report.
    pub view: Option<View>,
}

impl Facts {
    /// Returns what starts a switchover. Without a policy, only an operator does.
    #[must_use]
    pub fn mode(&self) -> SwitchMode {
        self.policy.as_ref().map(|policy| policy.mode).unwrap_or_default()
    }

    /// Returns true if neither a path to a member nor its heartbeats are left, although this cluster could see them.
    #[must_use]
    pub fn is_dead(&self, cluster: &ClusterName) -> bool {
        self.has_gateway && self.members.get(cluster).is_some_and(|member| member.health == ClusterHealth::Down)
    }
}

impl Member {
    /// Returns true if its statements arrive here now.
    #[must_use]
    pub fn is_heard(&self) -> bool {
        matches!(self.health, ClusterHealth::Healthy | ClusterHealth::Recovering | ClusterHealth::PathDown)
    }

    /// Returns true if no request reaches it.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(self.health, ClusterHealth::Down | ClusterHealth::PathDown)
    }

    /// Returns the decision that it follows.
    #[must_use]
    pub fn decision(&self) -> Option<Decision> {
        match &self.report {
            Some(report) => report.decision.clone(),
            None => self.view.as_ref().map(|view| view.record.clone().into()),
        }
    }

    /// Returns true if it lets its proxies accept connections. `name` is its own name.
    #[must_use]
    pub fn is_serving(&self, name: &ClusterName) -> bool {
        match &self.report {
            Some(report) => report.serving,
            None => self.view.as_ref().is_some_and(|view| view.record.is_served_by(name)),
        }
    }

    pub(super) fn request(&self) -> Option<&Request> {
        self.report.as_ref()?.request.as_ref()
    }

    /// Returns true if it asks to be the first active cluster.
    pub(super) fn is_candidate(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.request.is_some() && report.decision_in_force().is_none())
    }
}
