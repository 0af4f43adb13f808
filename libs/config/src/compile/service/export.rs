//! What the local cluster exports of a service: its properties, the endpoints that other clusters can reach, their UDP
//! ports, and the names of its pods.

use std::collections::{BTreeMap, HashMap, HashSet};

use isthmus_mesh::{
    mcs::{ExportDetails, ExportedPod, IpFamily, MAX_PODS, PortProtocol, ServicePort, ServiceProperties},
    model::{Endpoint, EndpointState, Reach, UdpTarget, UdpTargets},
    name::{EndpointId, Hostname, ServiceName},
    statement::Consumers,
};

use super::{
    export_limits::{self, LeftOut, MAX_OTHER_PORTS},
    slices::{self, Listed},
};
use crate::{
    compile::{
        Inputs, SidecarState, Workload,
        cluster_proxy::ClusterProxy,
        draft::{self, Draft, workload_entries::Candidates},
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::{
        Body,
        kubernetes::{self, ServiceExportSpec, ServiceSpec, TargetPort},
    },
};

/// The export of a service.
pub(crate) struct LocalExport {
    pub(crate) consumers: Consumers,
    pub(crate) details: ExportDetails,
    /// The endpoints as other clusters see them: those that the cluster proxy serves have its identity.
    pub(crate) published: Vec<Endpoint>,
    /// The endpoints that the cluster proxy serves.
    pub(crate) served: Vec<Endpoint>,
    /// The ready pods of a headless Service, also those that only the local cluster can reach.
    pub(crate) pods: BTreeMap<EndpointId, ExportedPod>,
    pub(crate) udp_targets: Option<UdpTargets>,
}

/// The objects that make an export.
pub(crate) struct Exporter<'a> {
    name: &'a ServiceName,
    consumers: &'a Consumers,
    service_spec: &'a ServiceSpec,
    export: &'a Located,
    export_spec: &'a ServiceExportSpec,
    candidates: &'a Candidates<'a>,
    /// Empty unless the Service has no selector.
    listed: Listed<'a>,
    /// True if only files can have given the service an endpoint that is a mere address.
    trusts_addresses: bool,
}

impl<'a> Exporter<'a> {
    /// Returns `None` unless the objects have a Service that can be exported, and a ServiceExport.
    pub(crate) fn new(
        name: &'a ServiceName,
        draft: &'a Draft,
        objects: &'a [Located],
        candidates: &'a Candidates<'a>,
    ) -> Option<Self> {
        let consumers = draft.exported.as_ref().filter(|_| draft.defined)?;
        // Of two files with the same object, the last one counts.
        let (service, service_spec) = objects.iter().rev().find_map(|located| match &located.object.body {
            Body::Service(spec) if !spec.is_external() => Some((located, spec)),
            _ => None,
        })?;
        let (export, export_spec) = objects.iter().rev().find_map(|located| match &located.object.body {
            Body::ServiceExport(spec) => Some((located, spec)),
            _ => None,
        })?;
        let listed =
            if draft.selector.is_empty() { slices::by_address(&draft::slices(objects)) } else { Listed::new() };
        let slices = objects.iter().filter(|located| matches!(located.object.body, Body::EndpointSlice(_)));
        let entries = candidates.entries.iter().map(|(located, _)| located);
        let trusts_addresses = !slices.chain(entries).chain([service]).any(Located::is_from_api_server);
        Some(Self { name, consumers, service_spec, export, export_spec, candidates, listed, trusts_addresses })
    }

    /// Builds the export of these endpoints.
    pub(crate) fn build(
        &self,
        endpoints: &[Endpoint],
        inputs: &Inputs<'_>,
        cluster_proxy: Option<&ClusterProxy>,
        findings: &mut Vec<Finding>,
    ) -> LocalExport {
        let first_seen = || inputs.exports_first_seen_ms.get(self.name).copied();
        // Without either time, as in `isthmus analyze`, the names of the clusters break the tie.
        let created_ms = self.export.object.metadata.created_ms.or_else(first_seen).unwrap_or_default();
        let mut published: Vec<_> = endpoints.iter().filter(|endpoint| endpoint.has_sidecar()).cloned().collect();
        let mut served = vec![];
        if let Some(proxy) = cluster_proxy {
            served.extend(endpoints.iter().filter(|endpoint| self.may_be_served(endpoint)).cloned());
            published.extend(served.iter().map(|endpoint| behind(proxy, endpoint)));
        }
        if published.is_empty() && !endpoints.is_empty() {
            let reason = if endpoints.iter().any(|endpoint| self.may_be_served(endpoint)) {
                "no endpoint of its Service has a sidecar, so other clusters reach none; inject the pods, or set the \
                 value clusterProxy.enabled"
            } else {
                "the endpoints of its Service are addresses without a sidecar that belong to no pod of its namespace, \
                 so other clusters reach none; give them a sidecar, or export pods that forward to them"
            };
            findings.push(self.export.finding(Kind::NotExported, "metadata.name", reason.into()));
        }
        let udp_targets = self.udp_targets(&published);
        findings.extend(udp_targets.as_ref().and_then(|targets| self.missing_udp_target(targets, &published)));
        LocalExport {
            consumers: self.consumers.clone(),
            details: ExportDetails {
                created_ms,
                properties: self.properties(endpoints, findings),
                ..Default::default()
            },
            pods: self.pods(endpoints, findings),
            udp_targets,
            published,
            served,
        }
    }

    /// Returns true if the cluster proxy may connect to an endpoint for other clusters.
    fn may_be_served(&self, endpoint: &Endpoint) -> bool {
        // A tenant can write any address into an EndpointSlice or a WorkloadEntry, and would then reach it from the system
        // namespace (CVE-2021-25740). Files are written by whoever runs the mesh.
        let is_trusted = self.workload(endpoint).is_some() || self.trusts_addresses;
        // Istio would judge the calls of other clusters as those of the cluster proxy.
        let is_of_istio = self.workload(endpoint).is_some_and(|workload| workload.sidecar == SidecarState::Istio);
        endpoint.reach == Reach::Address && is_trusted && !is_of_istio
    }

    fn workload(&self, endpoint: &Endpoint) -> Option<&'a Workload> {
        self.candidates.workloads?.with_id(&endpoint.id)
    }

    fn properties(&self, endpoints: &[Endpoint], findings: &mut Vec<Finding>) -> ServiceProperties {
        let spec = self.service_spec;
        let mut properties = ServiceProperties {
            headless: spec.is_headless(),
            ip_families: spec.families(),
            ports: spec.ports.iter().filter_map(|port| self.port(port, findings)).collect(),
            affinity_seconds: spec.affinity_seconds(),
            // The API server writes the default into a Service, and a file gives the same export.
            internal_traffic_policy: spec.internal_traffic_policy.clone().or_else(|| Some("Cluster".into())),
            traffic_distribution: spec.traffic_distribution.clone(),
            labels: self.export_spec.exported_labels.clone(),
            annotations: self.export_spec.exported_annotations.clone(),
        };
        for LeftOut { field, reason } in export_limits::enforce(&mut properties) {
            findings.push(self.export.finding(Kind::NotExported, field, reason));
        }
        // Only clients of single pods need the pods' ports, so other exports do not change with their pods.
        if properties.headless {
            let written: HashMap<_, _> = spec.ports.iter().map(|port| ((port.port, port.protocol()), port)).collect();
            for port in &mut properties.ports {
                let written = written.get(&(port.port, Some(port.protocol)));
                port.target_port = written.and_then(|written| self.pod_port(written, endpoints));
            }
        }
        properties
    }

    fn port(&self, port: &kubernetes::ServicePort, findings: &mut Vec<Finding>) -> Option<ServicePort> {
        if !matches!(port.protocol(), Some(PortProtocol::Tcp | PortProtocol::Udp)) {
            let reason = format!(
                "port {} of its Service has the protocol {:?}, and only TCP and UDP cross clusters; other clusters \
                 cannot reach that port",
                port.port,
                port.protocol.as_deref().unwrap_or_default()
            );
            findings.push(self.export.finding(Kind::NotExported, "metadata.name", reason));
        }
        Some(ServicePort {
            name: port.name.clone(),
            port: port.port,
            protocol: port.protocol()?,
            app_protocol: port.app_protocol.clone(),
            target_port: None,
        })
    }

    /// Returns the port of the pods, if it differs from that of the Service. If the pods disagree, the first one decides.
    fn pod_port(&self, port: &kubernetes::ServicePort, endpoints: &[Endpoint]) -> Option<u16> {
        let of_pods = || match port.protocol()? {
            PortProtocol::Tcp => endpoints.iter().find_map(|endpoint| endpoint.targets.get(&port.port).copied()),
            PortProtocol::Udp => endpoints.iter().find_map(|endpoint| self.udp_target(port, endpoint)),
            PortProtocol::Sctp => None,
        };
        self.common_target(port).or_else(of_pods).filter(|target| ![0, port.port].contains(target))
    }

    /// Returns the application's port, if the Service gives all endpoints the same number.
    fn common_target(&self, port: &kubernetes::ServicePort) -> Option<u16> {
        match port.target() {
            TargetPort::Number(number) if !self.service_spec.selector.is_empty() => Some(number),
            _ => None,
        }
    }

    /// Returns an endpoint's own port for a UDP port of the Service.
    fn udp_target(&self, port: &kubernetes::ServicePort, endpoint: &Endpoint) -> Option<u16> {
        if let Some(entries) = self.listed.get(&self.listed_address(endpoint)) {
            let mut ports = entries.iter().flat_map(|(slice, _)| &slice.ports);
            return ports.find(|listed| listed.name == port.name && listed.is(PortProtocol::Udp))?.port;
        }
        let TargetPort::Name(name) = port.target() else { return self.common_target(port) };
        let workload = self.workload(endpoint)?;
        // The named ports of a workload on a host have no protocol.
        workload.pod.as_ref().map_or(&workload.ports, |pod| &pod.udp_ports).get(&name).copied()
    }

    fn udp_targets(&self, endpoints: &[Endpoint]) -> Option<UdpTargets> {
        let target = |port: &kubernetes::ServicePort| {
            let target = self.common_target(port);
            let own = endpoints.iter().filter(|_| target.is_none());
            let by_endpoint = own.filter_map(|one| Some((one.id.clone(), self.udp_target(port, one)?))).collect();
            UdpTarget { port: port.port, target, by_endpoint }
        };
        let others =
            self.service_spec.ports.iter().filter(|port| port.protocol().is_some_and(|one| one != PortProtocol::Tcp));
        let udp = others.take(MAX_OTHER_PORTS).filter(|port| port.protocol() == Some(PortProtocol::Udp));
        let ports: Vec<_> = udp.map(target).collect();
        (!ports.is_empty()).then(|| UdpTargets { service: self.name.clone(), ports })
    }

    /// Reports the first pod without a container port of the name that a UDP port of the Service refers to.
    fn missing_udp_target(&self, targets: &UdpTargets, endpoints: &[Endpoint]) -> Option<Finding> {
        let by_name =
            targets.ports.iter().filter(|port| port.target.is_none() && !self.service_spec.selector.is_empty());
        let mut pairs = by_name.flat_map(|port| endpoints.iter().map(move |endpoint| (port, &endpoint.id)));
        let (port, id) = pairs.find(|(port, id)| !port.by_endpoint.contains_key(*id))?;
        let reason = format!(
            "{id} has no UDP port with the name in the targetPort of port {}, so it gets no datagrams from other \
             clusters; name the container's port, or write its number into the Service",
            port.port
        );
        Some(self.export.finding(Kind::NotExported, "metadata.name", reason))
    }

    fn pods(&self, endpoints: &[Endpoint], findings: &mut Vec<Finding>) -> BTreeMap<EndpointId, ExportedPod> {
        if !self.service_spec.is_headless() {
            return BTreeMap::new();
        }
        if self.service_spec.ports.is_empty() {
            let reason = "its Service lists no ports, so other clusters resolve the names of its pods but cannot \
                          connect to them; list the ports that the pods call each other at";
            findings.push(self.export.finding(Kind::NotExported, "metadata.name", reason.into()));
        }
        let has_address = |endpoint: &&Endpoint| matches!(endpoint.reach, Reach::Sidecar | Reach::Address);
        let ready = endpoints.iter().filter(|endpoint| endpoint.state.is_usable()).filter(has_address);
        if ready.clone().count() > MAX_PODS {
            let reason = format!(
                "its Service has more than {MAX_PODS} ready pods, and only that many get names; divide the pods among \
                 several Services, or give the Service a cluster IP"
            );
            findings.push(self.export.finding(Kind::NotExported, "metadata.name", reason));
        }
        let mut pods = ready.take(MAX_PODS).map(|endpoint| (endpoint.id.clone(), self.pod(endpoint))).collect();
        drop_repeated_hostnames(&mut pods);
        pods
    }

    fn pod(&self, endpoint: &Endpoint) -> ExportedPod {
        let pod = self.workload(endpoint).and_then(|workload| workload.pod.as_ref());
        let mut addresses = pod.map_or_else(|| vec![endpoint.address.ip()], |pod| pod.addresses.clone());
        let families = self.service_spec.families();
        let family_rank = |address: &_| families.iter().position(|family| *family == IpFamily::of(*address));
        // As in Kubernetes, a pod has the addresses of its Service's families, the primary family first.
        if addresses.iter().any(|address| family_rank(address).is_some()) {
            addresses.retain(|address| family_rank(address).is_some());
            addresses.sort_by_key(family_rank);
        }
        let unready = self.service_spec.publish_not_ready_addresses
            && self.workload(endpoint).is_some_and(|workload| !workload.state.is_usable());
        ExportedPod { id: endpoint.id.clone(), hostname: self.hostname(endpoint), addresses, unready }
    }

    /// Returns the address under which an EndpointSlice has an endpoint, which may be the second address of its pod.
    fn listed_address(&self, endpoint: &Endpoint) -> std::net::IpAddr {
        let mut addresses = self.workload(endpoint).into_iter().flat_map(|workload| workload.addresses());
        addresses.find(|address| self.listed.contains_key(address)).unwrap_or(endpoint.address.ip())
    }

    fn hostname(&self, endpoint: &Endpoint) -> Option<Hostname> {
        let mut entries = self.listed.get(&self.listed_address(endpoint)).into_iter().flatten();
        if let Some(written) = entries.find_map(|(_, entry)| entry.hostname.as_ref()) {
            return written.parse().ok();
        }
        let workload = self.workload(endpoint)?;
        match &workload.pod {
            Some(pod) => pod.hostname.clone().filter(|_| pod.subdomain == self.name.name()),
            // The name of a workload on a host is as stable as a hostname.
            None => workload.id.as_str().parse().ok(),
        }
    }
}

/// Leaves a hostname to the first pod that has it. The replicas of a Deployment may all have one hostname, and a name leads
/// to exactly one pod, so the others are named by their addresses.
fn drop_repeated_hostnames(pods: &mut BTreeMap<EndpointId, ExportedPod>) {
    let mut taken = HashSet::new();
    for pod in pods.values_mut() {
        // EndpointSlices list a dual-stack endpoint once for each family, with the same hostname.
        let family = pod.addresses.first().copied().map(IpFamily::of);
        pod.hostname.take_if(|hostname| !taken.insert((hostname.clone(), family)));
    }
}

/// Returns an endpoint without a sidecar as other clusters reach it: through the cluster proxy, or not at all.
fn behind(proxy: &ClusterProxy, endpoint: &Endpoint) -> Endpoint {
    let is_cut_off = endpoint.state.is_usable() && !proxy.is_ready;
    let state = if is_cut_off { EndpointState::Unready } else { endpoint.state };
    Endpoint { identity: proxy.identity.clone(), state, ..endpoint.clone() }
}
