//! Finds the service, scope and port that a route's destination stands for.

pub(crate) mod call;

use std::{borrow::Cow, sync::Arc};

use isthmus_mesh::{
    model::{WeightedDestination, port_protocol},
    name::{HostScope, ServiceName},
    request::{response_flag::ResponseFlag, route::destination_port},
};

use crate::{
    clock::now,
    routing::forward::{HopRecorder, Target},
    snapshot::{LocalPart, ServiceState},
    telemetry::Record,
    worker::Worker,
};

/// The service that a client called, with the scope of the name that it used.
#[derive(Clone, Copy)]
pub(crate) struct Called<'a> {
    pub(crate) state: &'a Arc<ServiceState>,
    pub(crate) scope: HostScope,
}

/// Where a request or connection goes.
pub(crate) struct Destination<'a> {
    state: Cow<'a, Arc<ServiceState>>,
    /// The scope of the name in logs and metrics.
    named: HostScope,
    scope: HostScope,
    subset: Option<&'a str>,
    port: u16,
    /// The host on the way whose policies this proxy has to enforce.
    pub(crate) guarded: Option<Box<GuardedHost>>,
}

/// A port of a ServiceEntry that has policies at a waypoint.
pub(crate) struct GuardedHost {
    pub(crate) state: Arc<ServiceState>,
    pub(crate) port: u16,
}

impl GuardedHost {
    fn new(state: &Arc<ServiceState>, port: u16) -> Option<Box<Self>> {
        state.has_host_policies().then(|| Box::new(Self { state: Arc::clone(state), port }))
    }
}

/// Why a request or connection goes nowhere.
pub(crate) type Unroutable = (ResponseFlag, String);

impl<'a> Destination<'a> {
    /// Returns the service itself or, for an ExternalName, the service that it names.
    pub(crate) fn called(worker: &Worker, called: Called<'a>, port: u16) -> Self {
        let Called { state, scope: named } = called;
        let behind_alias = state.is_alias.then(|| worker.shared.snapshot.load().service(&state.service.name)).flatten();
        let state = behind_alias.map_or(Cow::Borrowed(state), Cow::Owned);
        let mut destination =
            Self { named, scope: state.effective_scope(named), state, subset: None, port, guarded: None };
        if destination.state.host_rules.is_some() {
            destination.follow_host_rules(worker);
        }
        destination
    }

    #[cold]
    fn follow_host_rules(&mut self, worker: &Worker) {
        self.guarded = self.guarded.take().or_else(|| GuardedHost::new(&self.state, self.port));
        if let Some((import, port)) = worker.shared.snapshot.load().pick_import(&self.state, self.subset, self.port) {
            self.state = Cow::Owned(import);
            self.named = HostScope::ClusterSet;
            self.scope = HostScope::ClusterSet;
            self.subset = None;
            self.port = port;
        }
    }

    /// Limits it to the endpoints of a subset.
    pub(crate) fn with_subset(self, subset: &'a str) -> Self {
        Self { subset: Some(subset), ..self }
    }

    /// Returns the destination of the default route, which leads to the called service.
    pub(crate) fn of_default_route(worker: &Worker, called: Called<'a>, port: u16) -> Result<Self, Unroutable> {
        let destination = Self::called(worker, called, port);
        // A client of the explicit proxy can name any port, and other clusters could only refuse it without a reason.
        let may_leave_cluster = destination.scope == HostScope::ClusterSet;
        match may_leave_cluster.then(|| destination.state.service.missing_port(destination.port)).flatten() {
            Some(reason) => Err((ResponseFlag::NoClusterFound, reason)),
            None => Ok(destination),
        }
    }

    /// Returns the destination of a route. The routes of that service do not apply again.
    pub(crate) fn resolve(
        worker: &Worker,
        to: &'a WeightedDestination,
        called: Option<Called<'a>>,
        port: u16,
    ) -> Result<Self, Unroutable> {
        let missing = |detail| (ResponseFlag::NoClusterFound, detail);
        if let Some(error) = &to.error {
            return Err(missing(error.reason.clone()));
        }
        let state = match called {
            Some(Called { state, .. }) if state.service.name == to.service && !state.is_alias => {
                Some(Cow::Borrowed(state))
            }
            _ => service_of(worker, to).map(Cow::Owned),
        };
        let unknown = || missing(format!("the route leads to {}, which this proxy does not know", to.service));
        let state = state.ok_or_else(unknown)?;
        // Anybody may use the cluster proxy, so a route must not lend its way into a namespace that has exported nothing.
        let is_beside_called =
            called.is_some_and(|called| called.state.service.name.namespace() == to.service.namespace());
        if worker.shared.config.cluster_proxy && !is_beside_called && !state.service.clusterset {
            return Err(missing(format!(
                "the cluster proxy follows a route to {} only if that is exported",
                to.service
            )));
        }
        let called_port = port;
        let port = destination_port(to, &state.service, port).map_err(missing)?;
        // The destination's own scope comes first, and then that of the name which the client called. At an ingress no
        // name was called, so the request may reach every cluster that has the service.
        let widest = if state.service.clusterset { HostScope::ClusterSet } else { HostScope::Cluster };
        let named = to.scope.or(called.map(|called| called.scope)).unwrap_or(widest);
        let scope = to.scope.or(called.map(|called| called.state.effective_scope(called.scope))).unwrap_or(widest);
        // As at a waypoint, the policies of the called host count, wherever its routes lead.
        let guarded = called.and_then(|called| GuardedHost::new(called.state, called_port));
        let mut destination =
            Self { named, scope: state.effective_scope(scope), state, subset: to.subset.as_deref(), port, guarded };
        if destination.state.host_rules.is_some() {
            destination.follow_host_rules(worker);
        }
        if let Some(whole) = &to.part_of {
            destination.join(worker, to, whole, called, called_port);
        }
        Ok(destination)
    }

    /// Lets a part of a service fail over as that service does, if other clusters can serve it.
    fn join(
        &mut self,
        worker: &Worker,
        to: &WeightedDestination,
        whole: &ServiceName,
        called: Option<Called<'_>>,
        called_port: u16,
    ) {
        let snapshot = worker.shared.snapshot.load();
        let called_whole = called.filter(|called| called.state.service.name == *whole);
        let state = called_whole.map(|called| Cow::Borrowed(called.state));
        let Some(state) = state.or_else(|| snapshot.routable(whole).map(Cow::Owned)) else { return };
        let service = &state.service;
        let whole_port = match (called_whole, service.ports.as_slice()) {
            (Some(_), _) => service.target_of_added(called_port).unwrap_or(called_port),
            (None, [only]) => only.port,
            (None, _) => self.port,
        };
        if !service.clusterset || port_protocol(service, whole_port).is_none() {
            return;
        }
        // A part has only a local name, so the route cannot say how far the requests for the whole service may go.
        let of_called = called.map(|called| called.state.effective_scope(called.scope));
        let scope = to.scope.filter(|_| called_whole.is_none()).or(of_called).unwrap_or(HostScope::ClusterSet);
        let part = LocalPart { state: &self.state, subset: self.subset, port: self.port, whole_port };
        if let Some(joined) = snapshot.part_state(&state, part) {
            self.scope = state.effective_scope(scope);
            self.state = Cow::Owned(joined);
        }
    }

    /// Returns a target without timeout and retries.
    pub(crate) fn target(&'a self, hops: &'a HopRecorder) -> Target<'a> {
        // The state of a part has only the endpoints of its subset.
        let subset = self.subset.filter(|_| self.state.whole.is_none());
        Target::new(&self.state, self.scope, subset, self.port, hops)
    }

    /// Names it in a record.
    pub(crate) fn describe(&self, record: &mut Record) {
        let service = self.state.destination_service(self.named);
        if !Arc::ptr_eq(service, &record.destination_service) {
            record.destination_service = Arc::clone(service);
        }
        record.details.port.set(self.port);
        if let Some(subset) = self.subset {
            record.details.subset.get_or_init(|| subset.into());
        }
    }
}

/// Logs where a request or a TCP stream is routed. `route` names the route, and is called only if the level is on.
#[inline]
pub(crate) fn log_route<'a>(
    kind: &'static str,
    route: impl Fn() -> Option<Cow<'a, str>>,
    destination: &Result<Destination<'_>, Unroutable>,
) {
    match destination {
        Ok(to) => tracing::debug!(
            kind,
            route = route().as_deref(),
            service = %to.state.service.name,
            subset = to.subset,
            port = to.port,
            "a route was selected"
        ),
        Err((flag, reason)) => tracing::debug!(kind, flag = flag.as_str(), ?reason, "no route has a destination"),
    }
}

/// Returns the service of a destination: as it is now or, if that lacks the subset or port, as it was a moment ago.
fn service_of(worker: &Worker, to: &WeightedDestination) -> Option<Arc<ServiceState>> {
    let fits = |state: &Arc<ServiceState>| {
        state.priorities(to.subset.as_deref()).is_some()
            && to.port.is_none_or(|port| port_protocol(&state.service, port).is_some())
    };
    let current = worker.shared.snapshot.load().routable(&to.service);
    if current.as_ref().is_some_and(fits) {
        return current;
    }
    worker.shared.replaced.find(now(), |snapshot| snapshot.routable(&to.service).filter(fits)).or(current)
}
