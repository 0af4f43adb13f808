//! Looks for names in one pass over the cluster. A name counts if any proxy could meet it, whatever its labels are.

use std::{collections::BTreeSet, net::IpAddr};

use isthmus_mesh::{
    model::{
        HostDefinition, HttpRoute, Resource,
        ingress::{Ingress, ServerRoutes},
    },
    name::ServiceName,
};

use super::Name;
use crate::{
    compile::{
        compiled::Resources,
        inputs::workloads::Workloads,
        service::compiled_service::{CompiledService, Services},
    },
    resource::kubernetes::TargetPort,
};

/// The names that were not found yet.
struct Search(BTreeSet<Name>);

/// Returns those of the names that do not exist.
pub(super) fn missing(
    names: BTreeSet<Name>,
    services: &Services,
    workloads: &Workloads,
    resources: &Resources,
) -> BTreeSet<Name> {
    let mut search = Search(names);
    // A service without rules has this route.
    search.found([Name::Route("default".into())]);
    search.0.retain(|name| !matches!(name, Name::Host(host, port) if is_service(services, host, *port)));
    for (_, resource) in resources.with_prefix("ingress/").chain(resources.with_prefix("sidecar/")) {
        if search.0.is_empty() {
            break;
        }
        match &**resource {
            Resource::IngressRoutes(object) if search.0.iter().any(|name| matches!(name, Name::Route(_))) => {
                object.virtual_hosts.iter().flat_map(|host| &host.routes).for_each(|route| search.visit_route(route));
            }
            Resource::Ingress(ingress) => search.visit_ingress(ingress),
            Resource::Sidecars(sidecars) => {
                let listeners = sidecars.scopes.iter().flat_map(|scope| &scope.ingress);
                search.found(listeners.map(|listener| Name::TargetPort(listener.port)));
            }
            _ => {}
        }
    }
    for service in services.values() {
        if search.0.is_empty() {
            break;
        }
        search.visit_service(service);
    }
    if search.0.iter().any(|name| matches!(name, Name::TargetPort(_))) {
        let all = workloads.namespaces().flat_map(|namespace| namespace.iter());
        search.found(all.flat_map(|workload| workload.ports.values()).copied().map(Name::TargetPort));
    }
    search.0
}

impl Search {
    fn found(&mut self, names: impl IntoIterator<Item = Name>) {
        for name in names {
            self.0.remove(&name);
        }
    }

    fn visit_ingress(&mut self, ingress: &Ingress) {
        let translated = ingress.services.iter().flat_map(|service| &service.ports);
        self.found(translated.flat_map(|(port, target)| [*port, *target]).map(Name::GatewayPort));
        for server in &ingress.servers {
            // The mesh's own ingress listens for the ports 80 and 443 on 8080 and 8443.
            let listening = matches!(server.port, 80 | 443).then(|| server.port + 8000);
            self.found(listening.into_iter().chain([server.port]).map(Name::GatewayPort));
            if let ServerRoutes::Http(hosts) = &server.routes {
                hosts.iter().flat_map(|host| &host.routes).for_each(|route| self.visit_route(route));
            }
        }
    }

    fn visit_service(&mut self, service: &CompiledService) {
        self.found(ports_of(service).map(Name::ServicePort));
        let Some(draft) = &service.draft else { return };
        for target in draft.targets.values() {
            if let TargetPort::Number(port) = target {
                self.found([Name::TargetPort(*port)]);
            }
        }
        draft.routing.all().flat_map(|(_, rules)| &rules.routes.http).for_each(|(route, _)| self.visit_route(route));
        for definition in service.definitions().iter().chain(&draft.routed.definitions) {
            self.found(definition.ports.iter().map(|port| Name::ServicePort(port.port)));
            self.found(definition.endpoints.iter().flat_map(|one| one.targets.values()).copied().map(Name::TargetPort));
            self.0.retain(|name| !matches!(name, Name::Host(host, port) if defines(definition, host, *port)));
        }
    }

    fn visit_route(&mut self, route: &HttpRoute) {
        // The name of a match is appended to that of its rule.
        let names = route.matches.iter().map(|condition| match condition.name.as_str() {
            "" => route.name.clone(),
            own => format!("{}.{own}", route.name),
        });
        self.found(names.chain(route.matches.is_empty().then(|| route.name.clone())).map(Name::Route));
    }
}

fn ports_of(service: &CompiledService) -> impl Iterator<Item = u16> {
    let rules = service.routing().into_iter().flat_map(|routing| routing.all());
    let added = rules.flat_map(|(_, rules)| &rules.added_ports).map(|added| &added.port);
    service.service.ports.iter().chain(added).map(|port| port.port)
}

fn is_service(services: &Services, host: &str, port: u16) -> bool {
    let service = ServiceName::from_host(host).and_then(|(name, _)| services.get(&name));
    service.is_some_and(|service| ports_of(service).any(|own| own == port))
}

fn defines(definition: &HostDefinition, host: &str, port: u16) -> bool {
    let has_host = match (host.parse::<IpAddr>(), definition.host.strip_prefix('*')) {
        (Ok(address), _) => definition.addresses.iter().any(|block| block.contains(&address)),
        (Err(_), Some(suffix)) => host.ends_with(suffix),
        (Err(_), None) => definition.host == host,
    };
    // A host that only routes define gets its ports from their other hosts.
    has_host && (definition.routes_only || definition.ports.iter().any(|own| own.port == port))
}
