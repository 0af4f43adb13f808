//! The prepared policies of one port.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    model::{
        ingress::Normalization,
        istio::Account,
        security::{MtlsMode, Settings},
    },
    name::{ServiceName, SpiffeId},
    request::authorization::Engine,
};

use crate::jwt::Authenticator;

/// The policies of one port of the workload.
pub(crate) struct PortPolicies {
    pub(crate) mtls: MtlsMode,
    /// All of them must allow a call. Only a port behind a waypoint has more than one, and none is empty.
    pub(crate) stages: Vec<Arc<StagePolicies>>,
    pub(crate) settings: Settings,
    /// `None`: the port has no waypoint.
    pub(crate) waypoints: Option<Box<WaypointCalls>>,
}

/// The policies that take the place of a port's own for the calls that pass a waypoint.
pub(crate) struct WaypointCalls {
    /// By the service and the port that were called. `None` stands for its other ports.
    pub(super) by_service: BTreeMap<ServiceName, BTreeMap<Option<u16>, Arc<PortPolicies>>>,
    pub(super) accounts: Vec<Account>,
    /// Only the stage of the workload.
    pub(super) remaining: Arc<PortPolicies>,
}

/// The policies that decide together.
pub(crate) struct StagePolicies {
    pub(crate) engine: Engine,
    pub(crate) authenticator: Option<Authenticator>,
}

impl WaypointCalls {
    /// Returns the policies for a call to a service, if that call would pass a waypoint in Istio.
    pub(crate) fn of_service(&self, service: &ServiceName, port: u16) -> Option<Arc<PortPolicies>> {
        let ports = self.by_service.get(service)?;
        ports.get(&Some(port)).or_else(|| ports.get(&None)).cloned()
    }

    /// Returns the policies for a caller with a certificate of Istio's, if it is a waypoint of this port.
    pub(crate) fn after_waypoint(&self, caller: &SpiffeId) -> Option<Arc<PortPolicies>> {
        self.accounts.contains(&Account::from(caller)).then(|| Arc::clone(&self.remaining))
    }
}

impl PortPolicies {
    /// Returns true if every request of an accepted connection passes unchanged.
    pub(crate) fn passes_all(&self) -> bool {
        self.stages.is_empty() && self.settings.normalization == Normalization::default()
    }

    pub(crate) fn engines(&self) -> impl Iterator<Item = &Engine> {
        self.stages.iter().map(|stage| &stage.engine)
    }

    pub(crate) fn authenticators(&self) -> impl Iterator<Item = &Authenticator> {
        self.stages.iter().filter_map(|stage| stage.authenticator.as_ref())
    }
}
