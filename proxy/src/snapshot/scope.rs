//! What this workload may call: the services that its Sidecar object names, and the hosts of ServiceEntries that it sees.
//! The destinations of routes are not subject to the Sidecar.

use std::{net::SocketAddr, sync::Arc};

use isthmus_mesh::{
    name::{HostScope, ServiceName},
    request::{
        external_hosts::{ExternalHosts, Naming},
        route::Source,
    },
};

use super::{ServiceState, Snapshot, entry::Entry, inputs::ExternalSummary};

/// The most ExternalName Services that are followed from one to the next.
const MAX_ALIASES: usize = 4;

impl Snapshot {
    /// Returns true if the workload may call a port of a service.
    pub(super) fn imports(&self, entry: &Arc<Entry>, port: u16) -> bool {
        let name = &entry.name;
        match &entry.summary.external {
            Some(external) => external.host.ports.contains_key(&port) && self.first_hidden(entry).is_none(),
            None if self.is_hidden(entry) => false,
            None if self.scope.egress.is_empty() => true,
            None => self.scope.imports_service(name, Some(port)),
        }
    }

    /// Returns a service if the workload may call this port.
    pub(crate) fn callable(&self, name: &ServiceName, port: u16) -> Option<Arc<ServiceState>> {
        self.called_state(self.entry(name).filter(|entry| self.imports(entry, port))?, port)
    }

    /// Returns a service if the workload's routes may lead to it.
    pub(crate) fn routable(&self, name: &ServiceName) -> Option<Arc<ServiceState>> {
        self.state_of(self.entry(name).filter(|entry| self.first_hidden(entry).is_none())?)
    }

    /// Returns the service with this host name and the name's scope, if the workload may call this port.
    pub(crate) fn callable_host(&self, host: &str, port: u16) -> Option<(Arc<ServiceState>, HostScope)> {
        let full_host = self.complete_short_name(host);
        let host = full_host.as_deref().unwrap_or(host);
        if let Some(state) = self.routed_host(host, port) {
            return Some((state, HostScope::Cluster));
        }
        match self.entry_by_host(host, Some(port)).filter(|(entry, _)| self.imports(entry, port)) {
            Some((entry, scope)) => Some((self.called_state(entry, port)?, scope)),
            None => Some((self.routed_wildcard(host, port)?, HostScope::Cluster)),
        }
    }

    /// As [`Self::callable_host`], for a client that follows no routes: it gets the service that has the endpoints.
    pub(crate) fn service_at_port(&self, host: &str, port: u16) -> Option<(Arc<ServiceState>, HostScope)> {
        let (entry, scope) = self.entry_by_host(host, Some(port)).filter(|(entry, _)| self.imports(entry, port))?;
        Some((self.state_of(entry)?, scope))
    }

    /// Says why a destination that the workload does not know is refused. `None`: it is passed through.
    pub(crate) fn refusal_of_unknown(&self) -> Option<String> {
        // The destination may be a service that needs mTLS, or one that `REGISTRY_ONLY` forbids.
        if !self.synced {
            return Some("this proxy has no configuration yet; check that it reaches the control plane".into());
        }
        self.scope.registry_only.then(|| {
            let origin = &self.scope.origin;
            format!("{origin} allows known services only (REGISTRY_ONLY); add a ServiceEntry for this host and port")
        })
    }

    /// Says why a name of the mesh cannot be called.
    pub(crate) fn why_unknown(&self, host: &str) -> String {
        let known = self.entry_by_host(host, None).map(|(entry, _)| entry);
        if let Some(entry) = known.and_then(|entry| self.first_hidden(entry)) {
            let namespace = &self.context.namespace;
            return format!("Service {} is hidden; add {namespace} to its networking.istio.io/exportTo", entry.name);
        }
        if let Some(entry) = known
            && let Some(target) = self.external_name(&entry.name)
        {
            let name = &entry.name;
            let of_sidecar = if self.scope.egress.is_empty() { "" } else { ", and to the egress of the Sidecar" };
            return format!(
                "Service {name} is an ExternalName for {target}; add this port to its spec.ports{of_sidecar}"
            );
        }
        if !self.scope.egress.is_empty() && known.is_some() {
            return format!("{} does not name this service and port; add it to egress.hosts", self.scope.origin);
        }
        format!("no service with this name is known in cluster {}", self.context.common.cluster)
    }

    /// Returns what ServiceEntries say about a service.
    pub(crate) fn external(&self, name: &ServiceName) -> Option<&ExternalSummary> {
        self.entry(name)?.summary.external.as_deref()
    }

    pub(super) fn entry(&self, name: &ServiceName) -> Option<&Arc<Entry>> {
        self.services.get(name.namespace(), name.name()).map(|entry| self.externals.seen(entry))
    }

    /// Returns true if the workload's namespace is not among those that may call a service. The workload may still serve it.
    fn is_hidden(&self, entry: &Entry) -> bool {
        entry.export_to.as_ref().is_some_and(|namespaces| !namespaces.contains(&*self.context.namespace))
    }

    /// Returns the first hidden service among a service and those that it leads to as an ExternalName.
    fn first_hidden<'a>(&'a self, entry: &'a Arc<Entry>) -> Option<&'a Arc<Entry>> {
        self.aliases_from(entry).find(|entry| self.is_hidden(entry))
    }

    pub(super) fn entry_by_host(&self, host: &str, port: Option<u16>) -> Option<(&Arc<Entry>, HostScope)> {
        let find = |host: &str| {
            let (name, namespace, scope) = split_host(host)?;
            let entry = self.externals.seen(self.services.get(namespace, name)?);
            let exists = match &entry.summary.external {
                Some(external) => external.host.host == host,
                None => scope == HostScope::Cluster || entry.summary.clusterset,
            };
            exists.then_some((entry, scope))
        };
        find(host).or_else(|| find(&host.trim_end_matches('.').to_ascii_lowercase())).or_else(|| {
            let external = match host.trim_matches(['[', ']']).parse() {
                Ok(address) => self.external_hosts.at(SocketAddr::new(address, port?)).next()?,
                Err(_) => self.external_hosts.by_name(host, port, Naming::Connect)?,
            };
            Some((self.entry(&external.service)?, HostScope::Cluster))
        })
    }

    /// Returns the state of a service or, for an ExternalName, of the service that it names.
    pub(super) fn state_of(&self, entry: &Arc<Entry>) -> Option<Arc<ServiceState>> {
        self.aliases_from(entry).last()?.state(&self.context)
    }

    /// Returns the state whose routes a client of a service follows: that of the first alias on the way that has routes,
    /// else that of the last service.
    pub(super) fn called_state(&self, entry: &Arc<Entry>, port: u16) -> Option<Arc<ServiceState>> {
        if entry.summary.external.is_none() {
            return entry.state(&self.context);
        }
        let states = self.aliases_from(entry).filter_map(|entry| entry.state(&self.context));
        let mut aliases = states.take_while(|state| state.is_alias);
        let routing = aliases.find(|state| self.has_routes(state, port) || !state.service.stream_routes.is_empty());
        routing.or_else(|| self.state_of(entry))
    }

    /// Returns true if some HTTP route of a service is for this workload and port.
    pub(super) fn has_routes(&self, state: &ServiceState, port: u16) -> bool {
        state.routes.applies_to(port, Source { namespace: &self.context.namespace, labels: &self.context.labels })
    }

    /// Returns a service and, if it is an ExternalName, the services that it leads to one after the other.
    pub(super) fn aliases_from<'a>(&'a self, entry: &'a Arc<Entry>) -> impl Iterator<Item = &'a Arc<Entry>> {
        let named = move |alias: &&'a Arc<Entry>| {
            let (entry, _) = self.entry_by_host(alias.summary.external.as_ref()?.alias_of.as_ref()?, None)?;
            // A wildcard does not say which server is meant.
            (entry.name.name() != "*").then_some(entry)
        };
        std::iter::successors(Some(entry), named).take(MAX_ALIASES + 1)
    }

    /// Indexes these services. Of two that claim the same address or port, one of the workload's namespace comes first.
    pub(super) fn index_external<'a>(&mut self, names: impl Iterator<Item = &'a ServiceName>) {
        let mut known: Vec<_> = names.filter_map(|name| self.external(name)).collect();
        known
            .retain(|external| external.alias_of.is_none() && !external.routes_only && !external.host.ports.is_empty());
        known.sort_by_key(|external| *external.namespace != *self.context.namespace);
        let hosts: Vec<_> = known.iter().map(|external| Arc::clone(&external.host)).collect();
        self.external_hosts = Arc::new(ExternalHosts::new(&hosts, &self.external_hosts));
    }
}

/// Returns service, namespace and scope of a host name in lower case and without a final dot.
fn split_host(host: &str) -> Option<(&str, &str, HostScope)> {
    let (labels, scope) = HostScope::split(host)?;
    let (name, namespace) = labels.split_once('.')?;
    Some((name, namespace, scope))
}
