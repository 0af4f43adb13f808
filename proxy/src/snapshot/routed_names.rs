//! The names that only a request's `Host` reveals: ExternalName Services with routes or a policy of their own, and hosts that
//! only VirtualServices name. DNS leads their clients to the address of something else, so the address says nothing.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    sync::Arc,
};

use isthmus_mesh::{
    clusterset_ip,
    name::{HostScope, ServiceName},
    request::external_hosts::{Naming, is_automatic},
    statement::Protocol,
};

use super::{ServiceState, Snapshot, entry::Entry};

/// The index of these names.
#[derive(Debug, Default)]
pub(crate) struct RoutedNames {
    /// By each spelling in lower case. A wildcard is here without its `*`.
    by_host: HashMap<String, RoutedName>,
    /// The Services that aliases with routes lead to.
    targets: HashSet<ServiceName>,
    /// The ports at which the names may be called by HTTP. A port is `Detect` only if no name declares it as HTTP.
    ports: HashMap<u16, Protocol>,
}

#[derive(Clone, Debug)]
struct RoutedName {
    service: ServiceName,
    /// The Service at whose address the clients of an alias with routes arrive.
    target: Option<ServiceName>,
}

impl RoutedNames {
    /// Returns the protocol of a port at which requests to any address may be for one of the names.
    pub(crate) fn protocol(&self, port: u16) -> Option<Protocol> {
        self.ports.get(&port).copied()
    }

    /// Returns true if requests to the address of a Service may be for an alias with routes.
    pub(super) fn lead_to(&self, service: &ServiceName) -> bool {
        !self.targets.is_empty() && self.targets.contains(service)
    }

    fn exact(&self, host: &str) -> Option<&RoutedName> {
        // Most workloads have no such names, and their requests pay only for this test.
        if self.by_host.is_empty() || host.starts_with('.') {
            return None;
        }
        self.by_host.get(&host.trim_end_matches('.').to_ascii_lowercase())
    }

    fn by_wildcard(&self, host: &str) -> Option<&RoutedName> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        host.match_indices('.').find_map(|(dot, _)| self.by_host.get(host.get(dot..)?))
    }
}

impl Snapshot {
    /// Indexes those of these services that are such names.
    pub(super) fn index_routed_names<'a>(&mut self, names: impl Iterator<Item = &'a ServiceName>) {
        let mut index = RoutedNames::default();
        for entry in names.filter_map(|name| self.entry(name)) {
            let Some(external) = entry.summary.external.as_deref() else { continue };
            let is_alias = external.alias_of.is_some();
            let is_routed = external.has_routes && (is_alias || external.routes_only);
            let has_effect = is_routed || is_alias && external.has_policy;
            if !has_effect || external.host.ports.is_empty() {
                continue;
            }
            let target = self.aliased_service(entry).filter(|_| is_routed);
            // The address of a Service is read as its own ports say, so only other addresses need the ports of the name.
            let ports = external.host.ports.iter().filter(|_| target.is_none());
            for (port, protocol) in ports.filter(|(_, protocol)| !matches!(protocol, Protocol::Tcp | Protocol::Tls)) {
                let known = index.ports.entry(*port).or_insert(*protocol);
                if *known == Protocol::Detect {
                    *known = *protocol;
                }
            }
            index.targets.extend(target.clone());
            let name = RoutedName { service: entry.name.clone(), target };
            let short = if is_alias { self.short_hosts(&entry.name) } else { vec![] };
            let full = external.host.host.trim_start_matches('*').to_owned();
            index.by_host.extend(short.into_iter().chain([full]).map(|host| (host, name.clone())));
        }
        self.routed_names = Arc::new(index);
    }

    /// Returns the Service at the end of an alias. It need not exist yet, because the index does not follow Services.
    fn aliased_service(&self, alias: &Arc<Entry>) -> Option<ServiceName> {
        let last = self.aliases_from(alias).filter_map(|entry| entry.summary.external.as_deref()).last()?;
        ServiceName::from_host(last.alias_of.as_ref()?).map(|(name, _)| name)
    }

    /// Returns the names that the search path of the workload's resolver completes to that of a Service.
    fn short_hosts(&self, service: &ServiceName) -> Vec<String> {
        let qualified = format!("{}.{}", service.name(), service.namespace());
        let bare = (service.namespace() == &*self.context.namespace).then(|| service.name().to_owned());
        [format!("{qualified}.svc"), qualified].into_iter().chain(bare).collect()
    }

    /// Returns the service for a name that is in the index as it is.
    pub(super) fn routed_host(&self, host: &str, port: u16) -> Option<Arc<ServiceState>> {
        self.routed_state(self.routed_names.exact(host)?, port)
    }

    /// Returns the service for a name that a wildcard of the index covers.
    pub(super) fn routed_wildcard(&self, host: &str, port: u16) -> Option<Arc<ServiceState>> {
        self.routed_state(self.routed_names.by_wildcard(host)?, port)
    }

    fn routed_state(&self, name: &RoutedName, port: u16) -> Option<Arc<ServiceState>> {
        let entry = self.entry(&name.service).filter(|entry| self.imports(entry, port))?;
        let state = self.called_state(entry, port)?;
        let is_alias = entry.summary.external.as_ref().is_some_and(|external| external.alias_of.is_some());
        (is_alias || self.has_routes(&state, port)).then_some(state)
    }

    /// Returns the service for a request to the address of a Service: that Service, unless `host` is an alias of it with
    /// routes. `None`: the workload cannot call the Service any more.
    pub(crate) fn requested_at_service(
        &self,
        service: &ServiceName,
        host: &str,
        port: u16,
    ) -> Option<Arc<ServiceState>> {
        let state = self.callable(service, port)?;
        let alias = self.routed_names.lead_to(service).then(|| self.routed_names.exact(host)).flatten();
        match alias.filter(|alias| alias.target.as_ref() == Some(service)) {
            // The routes of the alias apply at each port of the Service, because DNS knows no ports.
            Some(alias) => self.called_state(self.entry(&alias.service)?, port),
            None => Some(state),
        }
    }

    /// Returns the service for a request to an address that no Service has.
    pub(crate) fn requested_at_address(&self, to: SocketAddr, host: &str) -> Option<(Arc<ServiceState>, HostScope)> {
        let of_entry = self.external_host_at(to, Some((host, Naming::Http)));
        let may_choose = |name: &&RoutedName| {
            if self.is_reserved(to) || self.owners_of(to).next().is_some() {
                // Only the client of an alias arrives at the address of a service with another name.
                let last = self.entry(&name.service).and_then(|alias| self.aliases_from(alias).last());
                last.is_some_and(|last| Some(&last.name) == of_entry)
            } else {
                true
            }
        };
        let routed = |name: Option<&RoutedName>| self.routed_state(name.filter(may_choose)?, to.port());
        let state = routed(self.routed_names.exact(host)).or_else(|| self.service(of_entry?));
        Some((state.or_else(|| routed(self.routed_names.by_wildcard(host)))?, HostScope::Cluster))
    }

    /// Returns the host of a ServiceEntry for a connection to an address that no Service serves.
    pub(crate) fn external_host_at(&self, to: SocketAddr, name: Option<(&str, Naming)>) -> Option<&ServiceName> {
        let hosts = &self.external_hosts;
        // Only an entry that names the address may take over that of a service. The name chooses only among the hosts that
        // have this very address, because a client of any of them arrives there.
        let is_fixed = self.is_reserved(to) && self.owners_of(to).next().is_none();
        let host = if is_fixed { hosts.at(to).next() } else { hosts.find(to, name) };
        host.map(|host| &host.service)
    }

    /// Returns the hosts of ServiceEntries that have this very address, and not just a block around it.
    pub(crate) fn owners_of(&self, to: SocketAddr) -> impl Iterator<Item = &ServiceName> {
        let address = clusterset_ip::to_ipv4(to.ip());
        let hosts = self.external_hosts.at(to);
        hosts.filter(move |host| self.external_hosts.dns_addresses(host).contains(&address)).map(|host| &host.service)
    }

    /// Returns true if only a service can be meant by this address, even if the service or this port of it is gone or
    /// hidden from the workload. What its client sends must then not choose another destination.
    fn is_reserved(&self, to: SocketAddr) -> bool {
        let address = clusterset_ip::to_ipv4(to.ip());
        is_automatic(address)
            || self.addresses.is_former(address)
            || self.service_at(address).is_some()
            || self.headless_service_at(to).is_some()
    }
}

#[cfg(test)]
mod tests;
