//! Destinations without a sidecar: the hosts of ServiceEntries, ExternalName Services, and the pods of a Service that are
//! not in the mesh. They are resources of their own, which gateways and sidecars of older releases do not get.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Endpoint, Service, is_default, security::authorization::AuthorizationPolicy};
use crate::{jwt::JwtRule, name::ServiceName, statement::Port};

/// The endpoints of a Service that have no sidecar. Other clusters never learn of them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UnmeshedEndpoints {
    /// The service.
    pub service: ServiceName,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
}

/// A host that ServiceEntries or an ExternalName Service define, or that only VirtualServices name. It takes the place of a
/// service's other resources, except for its [`CallerRouting`](super::CallerRouting).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExternalService {
    /// The service, with the ports of all definitions.
    pub service: Service,
    /// The definitions, oldest first.
    pub definitions: Vec<HostDefinition>,
    /// If there are no definitions: what the VirtualServices for the host say, oldest first. Sidecars of older releases
    /// skip the field, and so do not know the host.
    #[serde(default, skip_serializing_if = "is_default")]
    pub routed: Vec<HostDefinition>,
}

/// What one object says about a host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostDefinition {
    /// The host in lower case. It may begin with `*.`.
    pub host: String,
    /// The namespace of the object.
    pub namespace: String,
    /// The namespaces that see it. Empty: all.
    #[serde(skip_serializing_if = "is_default")]
    pub export_to: Vec<String>,
    /// The addresses by which clients call it.
    #[serde(skip_serializing_if = "is_default")]
    pub addresses: Vec<IpNet>,
    /// If true, each sidecar gives it an address, and answers DNS queries for it.
    #[serde(skip_serializing_if = "is_default")]
    pub automatic_address: bool,
    /// Its ports.
    pub ports: Vec<Port>,
    /// Those of its ports that are declared as gRPC-Web.
    #[serde(skip_serializing_if = "is_default")]
    pub grpc_web_ports: Vec<u16>,
    /// Its endpoints, with and without a sidecar.
    pub endpoints: Vec<Endpoint>,
    /// The names of which a server's certificate must have one, unless a DestinationRule has its own.
    #[serde(skip_serializing_if = "is_default")]
    pub subject_alt_names: Vec<String>,
    /// The `externalName` of a Service. If the mesh knows that host, requests go to its endpoints.
    #[serde(skip_serializing_if = "is_default")]
    pub alias_of: Option<String>,
    /// True if it stands for a VirtualService. The host then exists only for the requests that its routes apply to.
    #[serde(skip_serializing_if = "is_default")]
    pub routes_only: bool,
    /// True for an ExternalName Service that a DestinationRule names without a wildcard.
    #[serde(skip_serializing_if = "is_default")]
    pub has_own_rule: bool,
    /// The policies of its waypoint, which the proxy of the client enforces. All definitions of a namespace have the same.
    #[serde(skip_serializing_if = "is_default")]
    pub policies: Vec<HostPolicies>,
    /// Its endpoints, if the host has such policies. Proxies before release 0.4 skip both fields, and so reach nothing.
    /// [`ExternalService::seen_from`] moves them to `endpoints`.
    #[serde(skip_serializing_if = "is_default")]
    pub guarded_endpoints: Vec<Endpoint>,
}

/// The policies of a ServiceEntry that is bound to a waypoint and selects no workloads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostPolicies {
    /// The ports of the entry.
    pub ports: Vec<u16>,
    /// The AuthorizationPolicies.
    pub authorization: Vec<AuthorizationPolicy>,
    /// The rules of all RequestAuthentications.
    pub jwt: Vec<JwtRule>,
}

impl HostPolicies {
    /// Returns those that must allow a call to a port. A port of no such entry has all, because routes may lead on from it.
    pub fn at(all: &[Self], port: u16) -> impl Iterator<Item = &Self> {
        let is_listed = all.iter().any(|one| one.ports.contains(&port));
        all.iter().filter(move |one| !is_listed || one.ports.contains(&port))
    }
}

impl ExternalService {
    /// Returns the host as callers in a namespace see it. The definitions of one namespace count: the caller's own, else
    /// that with the oldest one that is exported to the caller and that the caller `imports`.
    #[must_use]
    pub fn seen_from(&self, caller: &str, imports: impl Fn(&HostDefinition) -> bool) -> Option<HostDefinition> {
        let visible = || self.definitions.iter().chain(&self.routed).filter(|one| one.is_exported_to(caller));
        let first = visible().min_by_key(|definition| (!imports(definition), definition.namespace != caller))?;
        let with_endpoints = |definition: &HostDefinition| {
            let mut definition = definition.clone();
            definition.endpoints.append(&mut definition.guarded_endpoints);
            definition
        };
        visible()
            .filter(|definition| definition.namespace == first.namespace)
            .map(with_endpoints)
            .reduce(HostDefinition::merge)
    }
}

impl HostDefinition {
    /// Returns true if callers in the namespace may use it.
    #[must_use]
    pub fn is_exported_to(&self, namespace: &str) -> bool {
        self.export_to.is_empty() || self.export_to.iter().any(|name| name == namespace)
    }

    /// Adds a newer definition. A port that both have keeps its protocol, and gets the endpoints of both.
    fn merge(mut self, mut newer: Self) -> Self {
        newer.ports.retain(|port| self.ports.iter().all(|known| known.port != port.port));
        newer.grpc_web_ports.retain(|number| newer.ports.iter().any(|port| port.port == *number));
        self.ports.append(&mut newer.ports);
        self.grpc_web_ports.append(&mut newer.grpc_web_ports);
        self.addresses.append(&mut newer.addresses);
        self.subject_alt_names.append(&mut newer.subject_alt_names);
        self.automatic_address &= newer.automatic_address;
        for mut endpoint in newer.endpoints {
            let is_same = |known: &&mut Endpoint| {
                (known.address.ip(), &known.reach, &known.labels)
                    == (endpoint.address.ip(), &endpoint.reach, &endpoint.labels)
            };
            match self.endpoints.iter_mut().find(is_same) {
                Some(known) => {
                    endpoint.targets.append(&mut known.targets);
                    known.targets = endpoint.targets;
                }
                None => self.endpoints.push(endpoint),
            }
        }
        self
    }
}
