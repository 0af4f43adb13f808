//! A service, as the local objects define it.

pub(super) mod objectives;
pub(super) mod routed_host;
pub(super) mod service_entry;
pub(super) mod workload_entries;

use std::{collections::BTreeMap, net::IpAddr};

use isthmus_mesh::{
    mcs::PortProtocol,
    model::ingress::OwnGateways,
    statement::{Consumers, Port},
};

use self::{objectives::labels_with_objectives, routed_host::RoutedHost, service_entry::Host};
use super::{
    finding::{Finding, Kind},
    inputs::{
        consumers::Regions,
        global,
        located::Located,
        location::Location,
        protocol::{is_grpc_web, protocol_of},
        rollouts::Rollouts,
        visibility::Visibility,
    },
    routing::rules::Routing,
};
use crate::resource::{
    Body, kubernetes,
    slice::{EndpointSlice, MANAGED_BY_LABEL, SELECTOR_CONTROLLER},
};

/// A service, as the local objects define it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Draft {
    pub(crate) defined: bool,
    pub(crate) global: bool,
    pub(crate) headless: bool,
    /// Its TCP ports.
    pub(crate) ports: Vec<Port>,
    pub(crate) grpc_web_ports: Vec<u16>,
    /// The application's port for each port of the service.
    pub(crate) targets: BTreeMap<u16, kubernetes::TargetPort>,
    /// If true, endpoints count as ready before they are.
    pub(crate) publish_not_ready: bool,
    /// File and position of its Service, for findings.
    pub(crate) defined_at: (String, Option<usize>),
    pub(crate) selector: BTreeMap<String, String>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) exported: Option<Consumers>,
    /// The namespaces of this cluster that know it. `None`: nothing has set them, so all do.
    pub(crate) visibility: Option<Visibility>,
    pub(crate) labels: BTreeMap<String, String>,
    /// Requests a second that one endpoint can handle.
    pub(crate) capacity: Option<f64>,
    pub(crate) routing: Routing,
    /// The locations of its DestinationRules.
    pub(crate) rule_locations: Vec<Location>,
    /// The locations of its ServiceExports.
    pub(crate) export_locations: Vec<Location>,
    /// True if its Service is an ExternalName.
    pub(crate) external: bool,
    /// What ServiceEntries or an ExternalName define in place of a Service.
    pub(crate) host: Host,
    /// What VirtualServices say, if nothing defines the name.
    pub(crate) routed: RoutedHost,
    pub(crate) rollouts: Rollouts,
    pub(crate) findings: Vec<Finding>,
}

impl Draft {
    /// Reads the objects for a service. Returns `None` if none of them makes the service known.
    pub(crate) fn new(
        objects: &[Located],
        in_global_namespace: bool,
        regions: &Regions,
        gateways: &OwnGateways,
    ) -> Option<Self> {
        if objects.iter().all(|located| matches!(located.object.body, Body::EndpointSlice(_) | Body::ProxyService(_))) {
            return None;
        }
        let mut draft = Self { global: in_global_namespace, ..Self::default() };
        for located in objects {
            match &located.object.body {
                Body::Service(spec) if spec.is_external() => draft.external = true,
                Body::Service(spec) => draft.apply_service(located, spec),
                Body::ServiceExport(spec) => {
                    let consumers = regions.resolve(located, spec.consumers.as_deref(), &mut draft.findings);
                    draft.exported = Some(consumers);
                }
                _ => {}
            }
        }
        if !draft.selector.is_empty() {
            draft.findings.extend(objects.iter().filter_map(unused_slice));
        }
        draft.visibility = Visibility::of_service(objects, gateways, &mut draft.findings);
        draft.locate(objects);
        Some(draft)
    }

    /// Takes note of where its objects are.
    pub(crate) fn locate(&mut self, objects: &[Located]) {
        self.export_locations.clear();
        self.rule_locations.clear();
        for located in objects {
            match &located.object.body {
                Body::Service(_) => self.defined_at = (located.file.to_string(), Some(located.index)),
                Body::ServiceExport(_) => self.export_locations.push(Location::new(located, "metadata.name")),
                Body::DestinationRule(_) => self.rule_locations.push(Location::new(located, "spec.host")),
                _ => {}
            }
        }
    }

    fn apply_service(&mut self, located: &Located, spec: &kubernetes::ServiceSpec) {
        self.labels = labels_with_objectives(located, &mut self.findings);
        self.capacity = parse_capacity(located, &mut self.findings);
        self.defined = true;
        self.headless = spec.is_headless();
        self.publish_not_ready = spec.publish_not_ready_addresses;
        self.global |= global::is_global(&located.object);
        self.selector = spec.selector.clone();
        self.addresses = spec.addresses();
        let is_tcp = |port: &&kubernetes::ServicePort| port.protocol() == Some(PortProtocol::Tcp);
        for port in spec.ports.iter().filter(is_tcp) {
            self.targets.insert(port.port, port.target());
            self.ports.push(Port { name: port.name.clone(), port: port.port, protocol: protocol_of(port) });
            self.grpc_web_ports.extend(is_grpc_web(port).then_some(port.port));
        }
    }
}

/// Reports an EndpointSlice that somebody added to a Service with a selector. Kubernetes uses its addresses too.
fn unused_slice(located: &Located) -> Option<Finding> {
    let Body::EndpointSlice(slice) = &located.object.body else { return None };
    let manager = located.object.metadata.labels.get(MANAGED_BY_LABEL);
    let is_added = !slice.endpoints.is_empty() && manager.is_none_or(|manager| manager != SELECTOR_CONTROLLER);
    let reason = "its Service has a selector, so proxies send nothing to these addresses; write WorkloadEntries that the \
                  Service selects, or remove the selector";
    is_added.then(|| located.finding(Kind::Unsupported, "endpoints", reason.into()))
}

fn parse_capacity(located: &Located, findings: &mut Vec<Finding>) -> Option<f64> {
    let written = located.object.metadata.annotations.get(kubernetes::CAPACITY_ANNOTATION)?;
    let number = written.parse().ok().filter(|number: &f64| *number > 0.0 && number.is_finite());
    if number.is_none() {
        let field = format!("metadata.annotations[{}]", kubernetes::CAPACITY_ANNOTATION);
        let reason = format!("{written:?} is not a positive number of requests a second; the annotation is ignored");
        findings.push(located.finding(Kind::Invalid, field, reason).advice());
    }
    number
}

/// Returns the EndpointSlices among the objects for a service.
pub(crate) fn slices(objects: &[Located]) -> Vec<&EndpointSlice> {
    objects
        .iter()
        .filter_map(|located| match &located.object.body {
            Body::EndpointSlice(slice) => Some(slice),
            _ => None,
        })
        .collect()
}
