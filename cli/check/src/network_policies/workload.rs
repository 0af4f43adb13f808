//! Pure: the pods of the mesh as NetworkPolicies see them. Pods with the same labels count as one workload.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use isthmus_access::{
    ambient::generation::has_proxy,
    json::{list_at, text_at},
    node_agents::{COMPONENT, RETIRING_COMPONENT},
    pods::{is_edge_proxy, sidecar_image},
};
use isthmus_config::resource::kubernetes::GLOBAL_ANNOTATION;
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::{Value, json};

use crate::{
    scope::{ScopedNamespace, by_namespace},
    selector::{example_labels, labels_of, matches},
};

/// The objects of all namespaces that say which connections are needed and which are admitted.
#[derive(Clone, Copy)]
pub struct Network<'a> {
    /// The NetworkPolicies.
    pub policies: &'a [Value],
    /// The Services.
    pub services: &'a [Value],
    /// The ServiceExports.
    pub exports: &'a [Value],
}

/// What a workload does in the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// An application with a sidecar.
    Sidecar,
    /// An application that the proxy of its node serves. That proxy calls control from its own pod, and everything else
    /// from the application's.
    Ambient,
    /// An ingress or an egress gateway.
    EdgeProxy,
    Control,
    /// The gateway between clusters.
    Gateway,
    NodeAgent,
}

impl Role {
    /// Returns true if other proxies call such a pod over mutual TLS.
    pub fn is_application(self) -> bool {
        matches!(self, Self::Sidecar | Self::Ambient)
    }
}

/// Pods with the same labels.
#[derive(Debug)]
pub struct Workload<'a> {
    pub role: Role,
    pub namespace: &'a str,
    pub namespace_labels: Value,
    pub labels: Value,
    /// The address of one of its pods.
    pub address: Option<IpAddr>,
    /// No selector matches such a pod.
    pub is_on_host_network: bool,
    /// The TCP ports that its containers declare or its Services lead to, each with its name or an empty one.
    pub ports: Vec<(&'a str, u64)>,
    /// True if other clusters may call it.
    pub is_exported: bool,
    /// The TCP ports that its exported Services lead to.
    pub exported_ports: BTreeSet<u16>,
    /// True if its proxy or control is of a release that has mutual TLS only at port 15006.
    pub is_older: bool,
}

/// All workloads of the mesh.
pub struct Workloads<'a> {
    /// The workloads with a proxy, by namespace.
    pub proxies: BTreeMap<&'a str, Vec<Workload<'a>>>,
    pub control: Workload<'a>,
    pub gateway: Workload<'a>,
    /// The node agents, if there are any. With ambient mode, the generations that an upgrade replaces follow.
    pub node_agents: Vec<Workload<'a>>,
}

impl<'a> Workload<'a> {
    /// Returns a workload of which no pod exists yet.
    fn planned(role: Role, namespace: &'a str, namespace_labels: Value, labels: Value) -> Self {
        Self {
            role,
            namespace,
            namespace_labels,
            labels,
            address: None,
            is_on_host_network: false,
            ports: vec![],
            is_exported: false,
            exported_ports: BTreeSet::new(),
            is_older: false,
        }
    }

    fn of_pod(role: Role, namespace: &ScopedNamespace<'a>, pod: &'a Value) -> Self {
        let ports = list_at(pod, "/spec/containers").iter().flat_map(|container| list_at(container, "/ports"));
        let named = |port: &'a Value| Some((text_at(port, "/name"), port.get("containerPort")?.as_u64()?));
        Self {
            address: text_at(pod, "/status/podIP").parse().ok(),
            is_on_host_network: pod.pointer("/spec/hostNetwork") == Some(&Value::Bool(true)),
            ports: ports.filter(|port| is_tcp(port)).filter_map(named).collect(),
            is_older: is_older(role, pod),
            ..Self::planned(role, namespace.name, labels_of(namespace.object).clone(), labels_of(pod).clone())
        }
    }

    /// Returns control or the gateways, as they run or as the chart would install them.
    fn component(role: Role, name: &str, namespaces: &[ScopedNamespace<'a>]) -> Self {
        let namespace_labels = json!({ "kubernetes.io/metadata.name": SYSTEM_NAMESPACE });
        Self::running_component(role, name, namespaces)
            .unwrap_or_else(|| Self::planned(role, SYSTEM_NAMESPACE, namespace_labels, component_labels(name)))
    }

    /// Returns a component of the mesh, if it has a pod.
    fn running_component(role: Role, name: &str, namespaces: &[ScopedNamespace<'a>]) -> Option<Self> {
        let selector = json!({ "matchLabels": component_labels(name) });
        let system = namespaces.iter().find(|namespace| namespace.name == SYSTEM_NAMESPACE)?;
        let pod = system.pods.iter().find(|pod| matches(&selector, labels_of(pod)))?;
        Some(Self::of_pod(role, system, pod))
    }

    /// Takes note of a Service of its namespace, if the Service selects it.
    fn add_service(&mut self, service: &Value, is_exported: bool) {
        let Some(selector) = service.pointer("/spec/selector").and_then(Value::as_object) else { return };
        if selector.is_empty() || selector.iter().any(|(key, value)| self.labels.get(key) != Some(value)) {
            return;
        }
        self.is_exported |= is_exported;
        let ports = list_at(service, "/spec/ports").iter().filter(|port| is_tcp(port));
        for target in ports.filter_map(|port| port.get("targetPort").or_else(|| port.get("port"))) {
            let named = self.ports.iter().find(|(name, _)| target.as_str() == Some(*name)).map(|(_, number)| *number);
            let Some(number) = target.as_u64().or(named) else { continue };
            self.ports.push(("", number));
            if is_exported {
                self.exported_ports.extend(u16::try_from(number).ok());
            }
        }
    }
}

impl<'a> Workloads<'a> {
    pub fn new(network: Network<'a>, namespaces: &[ScopedNamespace<'a>]) -> Self {
        let policies = by_namespace(network.policies);
        let services = by_namespace(network.services);
        let key = |object: &'a Value| (text_at(object, "/metadata/namespace"), text_at(object, "/metadata/name"));
        let exports: BTreeSet<_> = network.exports.iter().map(key).collect();
        let control = Workload::component(Role::Control, "control", namespaces);
        let mut proxies = BTreeMap::new();
        for namespace in namespaces {
            let mut workloads = running(namespace);
            workloads.extend(planned(namespace, policies.get(namespace.name).map_or(&[], Vec::as_slice)));
            for service in services.get(namespace.name).into_iter().flatten() {
                let is_exported = exports.contains(&key(service)) || is_global(service) || is_global(namespace.object);
                workloads.iter_mut().for_each(|workload| workload.add_service(service, is_exported));
            }
            workloads.iter_mut().for_each(|workload| workload.is_older |= control.is_older);
            if !workloads.is_empty() {
                proxies.insert(namespace.name, workloads);
            }
        }
        let gateway = Workload::component(Role::Gateway, "gateway", namespaces);
        Self { proxies, control, gateway, node_agents: node_agents(namespaces) }
    }

    /// Returns the workloads with a proxy in one namespace.
    pub fn of_namespace(&self, namespace: &str) -> &[Workload<'a>] {
        self.proxies.get(namespace).map_or(&[], Vec::as_slice)
    }

    /// Returns all workloads with a proxy.
    pub fn all(&self) -> impl Iterator<Item = &Workload<'a>> {
        self.proxies.values().flatten()
    }
}

fn node_agents<'a>(namespaces: &[ScopedNamespace<'a>]) -> Vec<Workload<'a>> {
    let mut workloads = Vec::from_iter(Workload::running_component(Role::NodeAgent, COMPONENT, namespaces));
    let system = namespaces.iter().filter(|namespace| namespace.name == SYSTEM_NAMESPACE);
    if system.flat_map(|namespace| &namespace.pods).any(|pod| has_proxy(pod))
        && let Some(mut retiring) = Workload::running_component(Role::NodeAgent, COMPONENT, namespaces)
        && let Some(component) = retiring.labels.get_mut("app.kubernetes.io/component")
    {
        // Control changes this label at the next upgrade, and the pod then still needs its feed.
        *component = RETIRING_COMPONENT.into();
        workloads.push(retiring);
    }
    workloads
}

/// Returns the labels that select the pods of one of the mesh's components.
pub fn component_labels(name: &str) -> Value {
    json!({ "app.kubernetes.io/name": "isthmus", "app.kubernetes.io/component": name })
}

/// Returns true if a port of a container, a Service or a rule is for TCP.
pub fn is_tcp(port: &Value) -> bool {
    port.get("protocol").is_none_or(|protocol| protocol == "TCP")
}

/// Returns true if the tag of the mesh's image in a pod names a release before 0.4.0.
fn is_older(role: Role, pod: &Value) -> bool {
    let image = if role.is_application() { sidecar_image(pod) } else { Some(text_at(pod, "/spec/containers/0/image")) };
    image.is_some_and(|image| [":0.2.", ":0.3."].iter().any(|tag| image.contains(tag)))
}

fn is_global(object: &Value) -> bool {
    let value = |map: &str| object.pointer(map)?.get(GLOBAL_ANNOTATION)?.as_str();
    value("/metadata/annotations").or_else(|| value("/metadata/labels")) == Some("true")
}

fn running<'a>(namespace: &ScopedNamespace<'a>) -> Vec<Workload<'a>> {
    let sidecars = namespace.meshed_pods.iter().map(|pod| (Role::Sidecar, *pod));
    let ambient = namespace.ambient_pods.iter().map(|pod| (Role::Ambient, *pod));
    let edge_proxies = namespace.pods.iter().filter(|pod| is_edge_proxy(pod)).map(|pod| (Role::EdgeProxy, *pod));
    let mut seen = BTreeSet::new();
    let distinct = sidecars
        .chain(ambient)
        .chain(edge_proxies)
        .filter(|(role, pod)| seen.insert((labels_of(pod).to_string(), is_older(*role, pod))));
    distinct.map(|(role, pod)| Workload::of_pod(role, namespace, pod)).collect()
}

/// Returns the workloads that the policies of an injected or ambient namespace select, but that have no pod at the moment.
fn planned<'a>(namespace: &ScopedNamespace<'a>, policies: &[&Value]) -> Vec<Workload<'a>> {
    if !namespace.is_injected && !namespace.is_ambient {
        return vec![];
    }
    let role = if namespace.is_injected { Role::Sidecar } else { Role::Ambient };
    let mut selectors = vec![&Value::Null];
    for policy in policies {
        let rules = list_at(policy, "/spec/ingress").iter().chain(list_at(policy, "/spec/egress"));
        let peers = rules.flat_map(|rule| list_at(rule, "/from").iter().chain(list_at(rule, "/to")));
        let local = peers.filter(|peer| peer.get("namespaceSelector").is_none());
        selectors.extend(local.chain(policy.get("spec")).filter_map(|owner| owner.get("podSelector")));
    }
    selectors.retain(|selector| !namespace.pods.iter().any(|pod| matches(selector, labels_of(pod))));
    let mut seen = BTreeSet::new();
    let mut examples: Vec<_> = selectors.into_iter().map(example_labels).collect();
    examples.retain(|labels| seen.insert(labels.to_string()));
    // A pod without labels stands in only where the policies name no other.
    if examples.len() > 1 {
        examples.retain(|labels| *labels != json!({}));
    }
    let workload = |labels| Workload::planned(role, namespace.name, labels_of(namespace.object).clone(), labels);
    examples.into_iter().map(workload).collect()
}
