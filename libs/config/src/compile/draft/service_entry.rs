//! Compiles the hosts of ServiceEntries, and ExternalName Services. A Service of the same name, here or in a cluster that
//! exports it, always comes first: an entry can only [add ports](super::added_ports) to it.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    internal::fair_share,
    model::{Endpoint, HostDefinition, Reach},
    name::{EndpointId, ServiceName},
    statement::Port,
};

use super::workload_entries::{Candidates, NO_SIDECAR, sorted};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{
            located::Located,
            protocol::{is_grpc_web, is_grpc_web_entry, protocol_of, protocol_of_entry},
        },
        routing::{added_ports, precedence::precedence},
    },
    resource::{
        Body,
        istio::{
            service_entry::{
                AUTOALLOCATE_LABEL, Location, Resolution, ServiceEntrySpec, allocated_address, parse_block,
            },
            workload_entry::WorkloadEntrySpec,
        },
        kubernetes::ServiceSpec,
    },
};

/// The most ServiceEntries for one host.
const MAX_DEFINITIONS: usize = 1024;
/// The most endpoints of all of them. Proxies get them in one message.
const MAX_ENDPOINTS: usize = 4096;

/// What the objects for a name say about a host outside Kubernetes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Host {
    /// Empty: the name is not such a host.
    pub(crate) definitions: Vec<HostDefinition>,
    /// The namespaces whose workloads may be its endpoints.
    pub(crate) workload_namespaces: BTreeSet<String>,
    pub(crate) findings: Vec<Finding>,
}

impl Host {
    /// `has_service` is true if a Service with endpoints of its own has the name. `ports` are those of a local one.
    pub(crate) fn new<'a>(
        name: &ServiceName,
        objects: &'a [Located],
        (has_service, ports): (bool, &[Port]),
        candidates: impl Fn(&'a str) -> Candidates<'a>,
    ) -> Self {
        let (mut host, mut entries) = (Self::default(), vec![]);
        for located in objects {
            match &located.object.body {
                Body::Service(spec) if !has_service => {
                    host.definitions.extend(alias(name, spec, objects, &candidates(located.namespace())));
                }
                Body::ServiceEntry(spec) if added_ports::of_entry(spec, ports).next().is_none() => {
                    entries.push((located, spec))
                }
                _ => {}
            }
        }
        entries.sort_by_key(|(located, _)| precedence(located));
        let is_taken = has_service || !host.definitions.is_empty();
        let mut defined = vec![];
        for (located, spec) in entries {
            let Some((index, text)) = spec.host_of(name, located.namespace()) else { continue };
            let entry = Entry { located, spec, host: text, candidates: candidates(located.namespace()) };
            if !spec.endpoints.is_empty() || spec.workload_selector.is_some() {
                host.workload_namespaces.insert(located.namespace().to_owned());
            }
            let definition = entry.definition();
            defined.push((entry, definition, index));
        }
        let admitted = admit(defined.iter().map(|(entry, definition, _)| (entry.located, definition.endpoints.len())));
        for ((entry, definition, index), fits) in defined.into_iter().zip(admitted) {
            let located = entry.located;
            let field = format!("spec.hosts[{index}]");
            if let Some(reason) = Self::refusal(name, is_taken, fits) {
                host.findings.push(located.finding(Kind::Invalid, field, reason).advice_if(is_taken));
                continue;
            }
            let overlap = host.overlap(&definition).map(|reason| located.finding(Kind::TakesPrecedence, field, reason));
            host.findings.extend(entry.findings(&definition).into_iter().chain(overlap));
            host.definitions.push(definition);
        }
        host
    }

    fn refusal(name: &ServiceName, is_taken: bool, fits: bool) -> Option<String> {
        if is_taken {
            return Some(format!(
                "it names the Service {name}, which comes first; an entry without endpoints can add ports to it, and WorkloadEntries add endpoints"
            ));
        }
        (!fits).then(|| {
            format!("a host has at most {MAX_DEFINITIONS} ServiceEntries and {MAX_ENDPOINTS} endpoints; merge them")
        })
    }

    /// Says where an older definition takes the place of a new one.
    fn overlap(&self, new: &HostDefinition) -> Option<String> {
        self.definitions.iter().find_map(|old| {
            let HostDefinition { host, namespace, .. } = old;
            if *namespace != new.namespace {
                let reason = format!("a ServiceEntry in {namespace} defines {host} for all other namespaces already");
                return (old.export_to.is_empty() && new.export_to.is_empty()).then(|| reason + "; set exportTo: [.]");
            }
            let differs =
                |old: &&Port| new.ports.iter().any(|new| new.port == old.port && new.protocol != old.protocol);
            let Port { port, .. } = old.ports.iter().find(differs)?;
            Some(format!("another ServiceEntry comes first with another protocol for {host}:{port}; make them agree"))
        })
    }

    /// Returns the ports of all definitions.
    pub(crate) fn ports(&self) -> Vec<Port> {
        let mut numbers = BTreeSet::new();
        self.definitions.iter().flat_map(|one| &one.ports).filter(|port| numbers.insert(port.port)).cloned().collect()
    }
}

/// Says for each entry, which comes with the number of its endpoints, whether it fits into both limits of its host.
fn admit<'a>(entries: impl Iterator<Item = (&'a Located, usize)>) -> Vec<bool> {
    let entries: Vec<_> = entries.map(|(located, endpoints)| (located.namespace(), endpoints)).collect();
    let by_count = fair_share::admit(entries.iter().map(|(namespace, _)| (*namespace, 1)), MAX_DEFINITIONS);
    let remaining =
        entries.iter().zip(&by_count).map(|(&(namespace, size), fits)| (namespace, if *fits { size } else { 0 }));
    let by_endpoints = fair_share::admit(remaining, MAX_ENDPOINTS);
    by_count.iter().zip(by_endpoints).map(|(is_counted, has_room)| *is_counted && has_room).collect()
}

/// Defines an ExternalName Service. As in Kubernetes, its ports are not translated. `objects` are all that name it.
fn alias(
    name: &ServiceName,
    spec: &ServiceSpec,
    objects: &[Located],
    candidates: &Candidates<'_>,
) -> Option<HostDefinition> {
    let entry = WorkloadEntrySpec { address: spec.external_name.clone()?, ..WorkloadEntrySpec::default() };
    let tcp = spec.ports.iter().filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
    let mut ports: Vec<_> = tcp
        .clone()
        .map(|port| Port { name: port.name.clone(), port: port.port, protocol: protocol_of(port) })
        .collect();
    let has_routes = objects.iter().any(|one| matches!(one.object.body, Body::VirtualService(_)));
    // KServe lists no ports, and relies on the port that Istio gives to every host with routes.
    if ports.is_empty() && has_routes {
        ports.push(added_ports::http_port());
    }
    let reach = if entry.ip().is_some() { Reach::Address } else { Reach::Dns(entry.host()?) };
    let targets = ports.iter().map(|port| (port.port, port.port)).collect();
    Some(HostDefinition {
        host: name.cluster_host(),
        namespace: name.namespace().to_owned(),
        endpoints: vec![candidates.without_sidecar(&entry, reach, targets)?],
        alias_of: Some(entry.address),
        has_own_rule: objects.iter().any(|one| matches!(one.object.body, Body::DestinationRule(_))),
        ports,
        grpc_web_ports: tcp.filter(|port| is_grpc_web(port)).map(|port| port.port).collect(),
        ..HostDefinition::default()
    })
}

/// One host of a ServiceEntry.
struct Entry<'a> {
    located: &'a Located,
    spec: &'a ServiceEntrySpec,
    host: String,
    candidates: Candidates<'a>,
}

impl Entry<'_> {
    fn definition(&self) -> HostDefinition {
        let (spec, metadata) = (self.spec, &self.located.object.metadata);
        let export_to = spec.export_to.iter().map(|name| if name == "." { &metadata.namespace } else { name });
        let ports = spec.ports.iter().filter_map(|port| {
            Some(Port { name: port.name.clone(), port: port.number, protocol: protocol_of_entry(port)? })
        });
        let ports: Vec<_> = ports.collect();
        // Only TCP reaches the sidecar, so a host with a UDP port keeps its own addresses.
        let automatic_address = spec.addresses.is_empty()
            && ports.len() == spec.ports.len()
            && spec.resolution != Resolution::None
            && (!self.host.starts_with('*') || spec.resolution == Resolution::DynamicDns)
            && metadata.labels.get(AUTOALLOCATE_LABEL).is_none_or(|value| !value.eq_ignore_ascii_case("false"));
        // Istio allocates from the same range. With its address, a host has the same one in the pods of both meshes.
        let allocated = allocated_address(&metadata.annotations, &self.host).filter(|_| automatic_address);
        let written = spec.addresses.iter().filter_map(|text| parse_block(text));
        HostDefinition {
            host: self.host.clone(),
            namespace: metadata.namespace.clone(),
            export_to: if spec.is_exported_to_all() { vec![] } else { export_to.cloned().collect() },
            addresses: written.chain(allocated.map(Into::into)).collect(),
            automatic_address: automatic_address && allocated.is_none(),
            ports,
            grpc_web_ports: spec.ports.iter().filter(|port| is_grpc_web_entry(port)).map(|port| port.number).collect(),
            endpoints: self.endpoints(),
            subject_alt_names: spec.subject_alt_names.clone(),
            ..HostDefinition::default()
        }
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        let (spec, own_ports) = (self.spec, BTreeMap::new());
        let itself = |reach| {
            let entry = WorkloadEntrySpec { address: self.host.clone(), ..WorkloadEntrySpec::default() };
            let endpoint = self.candidates.without_sidecar(&entry, reach, self.targets(&own_ports));
            // Logs show the id if the client chooses the server.
            let id = self.host.replace('*', "wildcard").parse::<EndpointId>();
            Vec::from_iter(endpoint.map(|endpoint| Endpoint { id: id.unwrap_or(endpoint.id), ..endpoint }))
        };
        match (spec.resolution, &spec.workload_selector) {
            (Resolution::None, _) => itself(Reach::OriginalDestination),
            (Resolution::DynamicDns, _) => itself(Reach::RequestedHost),
            (_, Some(selector)) => {
                let pods = self.candidates.workloads.into_iter().flat_map(|all| all.select(&selector.labels));
                let pods = pods.filter_map(|pod| pod.endpoint(pod.state, self.targets(&own_ports)));
                let entries = self.candidates.select_entries(&selector.labels).into_iter();
                sorted(entries.filter_map(|entry| self.endpoint(entry)).chain(pods))
            }
            (Resolution::Dns, None) if spec.endpoints.is_empty() => itself(Reach::Dns(self.host.clone())),
            (Resolution::DnsRoundRobin, None) if spec.endpoints.is_empty() => {
                itself(Reach::LogicalDns(self.host.clone()))
            }
            _ => sorted(spec.endpoints.iter().filter_map(|entry| self.endpoint(entry))),
        }
    }

    fn endpoint(&self, entry: &WorkloadEntrySpec) -> Option<Endpoint> {
        let needs_sidecar = self.spec.location == Location::MeshInternal && entry.declares_sidecar();
        let endpoint = self.candidates.endpoint(entry, needs_sidecar, self.targets(&entry.ports))?;
        match (&endpoint.reach, self.spec.resolution) {
            (Reach::Dns(_), Resolution::Static) => None,
            (Reach::Dns(host), Resolution::DnsRoundRobin) => {
                Some(Endpoint { reach: Reach::LogicalDns(host.clone()), ..endpoint })
            }
            _ => Some(endpoint),
        }
    }

    /// Returns an endpoint's port for each port: its own of that name, else `targetPort`, else the same number.
    fn targets(&self, own: &BTreeMap<String, u16>) -> BTreeMap<u16, u16> {
        let targets = self.spec.ports.iter().map(|port| {
            let general = if port.target_port == 0 { port.number } else { port.target_port };
            (port.number, own.get(&port.name).copied().unwrap_or(general))
        });
        targets.collect()
    }

    fn findings(&self, definition: &HostDefinition) -> Vec<Finding> {
        let mut findings = vec![];
        let mut report = |kind, field, reason: &str| findings.push(self.located.finding(kind, field, reason.into()));
        for (index, _) in self.spec.ports.iter().enumerate().filter(|(_, port)| protocol_of_entry(port).is_none()) {
            let reason = "only TCP is carried, so UDP goes past the sidecar; limit it with a NetworkPolicy";
            report(Kind::Unsupported, format!("spec.ports[{index}].protocol"), reason);
        }
        for (index, endpoint) in self.spec.endpoints.iter().enumerate() {
            if let Some((field, reason)) = endpoint.unsupported() {
                report(Kind::Unsupported, format!("spec.endpoints[{index}].{field}"), reason);
            } else if self.endpoint(endpoint).is_none() {
                report(Kind::NoEndpoints, format!("spec.endpoints[{index}]"), NO_SIDECAR);
            }
        }
        match (self.spec.resolution, &self.spec.workload_selector) {
            (Resolution::None | Resolution::DynamicDns, Some(_)) => {
                let reason = "with this resolution the client chooses the server; use STATIC to send to the workloads";
                report(Kind::Unsupported, "spec.workloadSelector".into(), reason);
            }
            (_, None) if definition.endpoints.is_empty() && self.spec.endpoints.is_empty() => {
                let reason = "STATIC without endpoints fails every request that no route sends elsewhere; list some";
                report(Kind::NoEndpoints, "spec.resolution".into(), reason);
            }
            _ => {}
        }
        findings
    }
}
