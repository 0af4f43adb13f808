//! All settings, with their names in the chart, their types and a short description. `values.yaml` of the chart describes
//! them in detail.

use super::value_type::{SWITCH, Values, is_cidr, is_directory, is_host_and_port, is_key, is_name};

/// A setting.
pub struct SettingSpec {
    /// Its name in the chart.
    pub name: &'static str,
    /// Type of its value.
    pub value_type: Values,
    /// Its meaning, for error messages.
    pub description: &'static str,
}

const fn spec(name: &'static str, value_type: Values, description: &'static str) -> SettingSpec {
    SettingSpec { name, value_type, description }
}

const NAME: Values = Values::Matching(is_name, "a name of a-z, 0-9 and '-'");
const NAMES: Values = Values::ListOf(is_name, "names of namespaces");
const SOME_NAMESPACES: Values = Values::Matching(
    |value| value == "*" || value.split_terminator(',').all(is_name),
    "names of namespaces separated by commas, * for all, or empty for none",
);
const CIDRS: Values = Values::ListOf(is_cidr, "CIDR blocks");
const DIRECTORY: Values = Values::Matching(is_directory, "an absolute path without a slash at its end");
const FAILURE_POLICY: Values = Values::OneOf(&["Fail", "Ignore"]);

/// Settings that every component has.
macro_rules! component {
    ($component:literal) => {
        [
            spec(concat!($component, ".affinity"), Values::Object, "affinity of its pods"),
            spec(concat!($component, ".nodeSelector"), Values::Texts, "labels of the nodes on which its pods run"),
            spec(concat!($component, ".podAnnotations"), Values::Texts, "additional annotations of its pods"),
            spec(
                concat!($component, ".podDisruptionBudget.enabled"),
                SWITCH,
                "whether node drains evict one pod at a time",
            ),
            spec(concat!($component, ".podLabels"), Values::Texts, "additional labels of its pods"),
            spec(concat!($component, ".priorityClassName"), Values::Text, "priority class of its pods"),
            spec(concat!($component, ".resources"), Values::Amounts, "resource requests and limits"),
            spec(concat!($component, ".tolerations"), Values::Objects, "node taints that its pods tolerate"),
        ]
    };
}

const COMPONENT_SETTINGS: [[SettingSpec; 8]; 6] = [
    component!("control"),
    component!("federation"),
    component!("gateway"),
    component!("ingress"),
    component!("egress"),
    component!("clusterProxy"),
];

static INGRESS_SETTINGS: [SettingSpec; 12] = [
    spec("egress.enabled", SWITCH, "whether an egress gateway is installed"),
    spec("egress.replicas", Values::Integer(1, 1000), "number of its pods"),
    spec("egress.service.ports", Values::Objects, "ports of its Service"),
    spec("ingress.enabled", SWITCH, "whether an ingress is installed"),
    spec("ingress.replicas", Values::Integer(1, 1000), "number of its pods"),
    spec("ingress.service.annotations", Values::Texts, "annotations of its Service"),
    spec("ingress.service.externalTrafficPolicy", Values::OneOf(&["Cluster", "Local"]), "Local keeps client addresses"),
    spec("ingress.service.loadBalancerClass", Values::Text, "class of its load balancer"),
    spec("ingress.service.loadBalancerIP", Values::Text, "requested address of its load balancer"),
    spec("ingress.service.loadBalancerSourceRanges", CIDRS, "client addresses that its load balancer accepts"),
    spec("ingress.service.ports", Values::Objects, "ports of its Service"),
    spec("ingress.service.type", Values::OneOf(&["LoadBalancer", "NodePort", "ClusterIP"]), "type of its Service"),
];

/// Settings for pods without a sidecar.
static CLUSTERSET_SETTINGS: [SettingSpec; 8] = [
    spec("clusterProxy.enabled", SWITCH, "whether pods without a sidecar call imports and serve exports"),
    // Each Service needs at least one of the proxy's ports.
    spec("clusterProxy.maxServices", Values::Integer(1, 16_768), "most Services that control creates for it"),
    spec("clusterProxy.replicas", Values::Integer(1, 1000), "number of its pods"),
    spec(
        "dns.clusterIP",
        Values::Matching(|value| value.parse::<std::net::IpAddr>().is_ok(), "an IP address"),
        "address of the Service isthmus-dns",
    ),
    spec(
        "dns.coredns.configMap",
        Values::Matching(|value| value.split('.').all(is_name), "a name of a-z, 0-9, '-' and '.'"),
        "ConfigMap of CoreDNS",
    ),
    spec("dns.coredns.enabled", SWITCH, "whether control adds clusterset.local to the configuration of CoreDNS"),
    spec(
        "dns.coredns.key",
        Values::Matching(is_key, "a name of letters, digits, '-', '_' and '.'"),
        "entry of the ConfigMap: Corefile, or NAME.server",
    ),
    spec("dns.coredns.namespace", NAME, "namespace of CoreDNS"),
];

/// Settings for clusters that restrict their network or their pods.
static PLATFORM_SETTINGS: [SettingSpec; 3] = [
    spec("control.hostNetwork", SWITCH, "whether control runs in the network of its nodes"),
    spec("control.webhookPort", Values::Integer(1024, 65_535), "port at which the API server calls control's pods"),
    spec("podSecurity.fixedIds", SWITCH, "whether the components run as user and group 1337; false on OpenShift"),
];

/// Settings of the node agent. A DaemonSet has no disruption budget, so it lacks that setting of the other components.
static NODE_SETTINGS: [SettingSpec; 12] = [
    spec("cni.binDir", DIRECTORY, "directory of the nodes with the CNI plugins"),
    spec("cni.confDir", DIRECTORY, "directory of the nodes with the CNI configuration"),
    spec("cni.enabled", SWITCH, "whether the node agent installs its CNI plugin"),
    spec("injection.capture", Values::OneOf(&["initContainer", "node"]), "what sets up the capture of a pod's traffic"),
    spec("node.affinity", Values::Object, "affinity of its pods"),
    spec("node.enabled", SWITCH, "whether the node agent is installed"),
    spec("node.nodeSelector", Values::Texts, "labels of the nodes on which its pods run"),
    spec("node.podAnnotations", Values::Texts, "additional annotations of its pods"),
    spec("node.podLabels", Values::Texts, "additional labels of its pods"),
    spec("node.priorityClassName", Values::Text, "priority class of its pods"),
    spec("node.resources", Values::Amounts, "resource requests and limits"),
    spec("node.tolerations", Values::Objects, "node taints that its pods tolerate"),
];

/// Settings of ambient mode. Those of the node agent apply to the pod of the node proxy too.
static AMBIENT_SETTINGS: [SettingSpec; 6] = [
    // The token of a terminating pod is not renewed, and is sure to last only one day.
    spec(
        "ambient.drainSeconds",
        Values::Integer(30, 86_400),
        "seconds for which a replaced node proxy keeps its connections",
    ),
    spec("ambient.enabled", SWITCH, "whether a proxy on each node serves labelled pods without a sidecar"),
    spec(
        "ambient.excludedRuntimeClasses",
        Values::Matching(
            |value| value.split_terminator(',').all(|name| name.split('.').all(is_name)),
            "names of RuntimeClasses separated by commas, or empty for none",
        ),
        "RuntimeClasses whose pods are never ambient",
    ),
    spec("ambient.istioLabels", SWITCH, "whether the label istio.io/dataplane-mode counts"),
    spec("ambient.resources", Values::Amounts, "resource requests and limits of a node proxy"),
    spec("ambient.startupGate", SWITCH, "whether an init container holds a new ambient pod until it is served"),
];

static ISTIO_SETTINGS: [SettingSpec; 5] = [
    spec("istio.ambient", SWITCH, "whether the running Istio has ambient mode"),
    spec(
        "istio.caAddress",
        Values::Matching(is_host_and_port, "a DNS name with a port, such as istiod.istio-system.svc:15012"),
        "address of Istio's certificate authority",
    ),
    spec(
        "istio.clusterId",
        Values::Matching(is_key, "a name of letters, digits, '-', '_' and '.'"),
        "Istio's name of this cluster",
    ),
    spec("istio.coexist", SWITCH, "whether the proxies of the mesh and of a running Istio call each other"),
    spec("istio.namespace", NAME, "namespace of istiod"),
];

const OTHER_SETTINGS: [SettingSpec; 60] = [
    spec("cluster.region", Values::Text, "region of the cluster, if pods cannot read it from their node"),
    spec(
        "control.announceSeconds",
        Values::Integer(30, 86_400),
        "seconds between the announcement of a new certificate authority and its first use",
    ),
    spec("control.leafTtlSeconds", Values::Integer(600, 2_592_000), "validity of workload certificates in seconds"),
    spec("control.replicas", Values::Integer(1, 100), "number of control replicas, of which one is active"),
    spec("crds.enabled", SWITCH, "whether the CRDs are installed and upgraded"),
    spec(
        "crds.mcs",
        SWITCH,
        "whether the CRDs ServiceExport and ServiceImport are installed; false if another MCS implementation has installed them",
    ),
    spec(
        "dashboard.https",
        SWITCH,
        "whether the Service of control has the dashboard; else only port forwarding reaches it",
    ),
    spec("federation.persistence.enabled", SWITCH, "whether the federation server has a volume; false only for tests"),
    spec("federation.persistence.size", Values::Text, "size of the federation server's volume, such as 1Gi"),
    spec(
        "federation.persistence.storageClass",
        Values::Text,
        "storage class of the volume; - for volumes that you create yourself",
    ),
    spec(
        "federation.persistence.whenDeleted",
        Values::OneOf(&["Retain", "Delete"]),
        "whether the volume is deleted with the federation server",
    ),
    spec("federation.timing.electionMax", Values::Integer(200, 600_000), "maximum election timeout in milliseconds"),
    spec("federation.timing.electionMin", Values::Integer(100, 600_000), "minimum election timeout in milliseconds"),
    spec("federation.timing.heartbeat", Values::Integer(50, 600_000), "interval of Raft heartbeats in milliseconds"),
    spec(
        "gateway.addresses",
        Values::Addresses,
        "addresses that other clusters use, instead of those that control finds",
    ),
    spec(
        "gateway.drainDeadlineSeconds",
        Values::Integer(1, 3600),
        "seconds that open streams have to finish when a gateway stops",
    ),
    spec(
        "gateway.exposure",
        Values::OneOf(&[
            "LoadBalancer",
            "LoadBalancerPerProtocol",
            "LoadBalancerTcp",
            "NodePort",
            "HostPort",
            "DialOut",
        ]),
        "how other clusters reach the gateways",
    ),
    spec("gateway.hostPort", Values::Integer(1, 65_535), "port on the nodes, for HostPort"),
    spec(
        "gateway.outageTimeoutSeconds",
        Values::Integer(3, 3600),
        "seconds for which open connections outlive an outage",
    ),
    spec("gateway.replicas", Values::Integer(1, 1000), "number of gateways"),
    spec("gateway.segmentationOffload", SWITCH, "whether UDP packets are sent to the kernel in batches (GSO)"),
    spec("gateway.service.annotations", Values::Texts, "annotations of the Service, for the cloud provider"),
    spec(
        "gateway.service.externalTrafficPolicy",
        Values::OneOf(&["Cluster", "Local"]),
        "external traffic policy of the Service",
    ),
    spec("gateway.service.loadBalancerClass", Values::Text, "class of the load balancer"),
    spec(
        "gateway.service.loadBalancerIP",
        Values::Text,
        "requested address of the load balancer, if the cloud provider supports it",
    ),
    spec("gateway.service.loadBalancerSourceRanges", CIDRS, "client addresses that the load balancer accepts"),
    spec("gateway.service.nodePort", Values::Integer(1, 65_535), "port on the nodes, for NodePort"),
    spec("gateway.service.tcp.annotations", Values::Texts, "of the Service for TCP alone"),
    spec("gateway.service.tcp.loadBalancerIP", Values::Text, "of the Service for TCP alone"),
    spec("gateway.service.udp.annotations", Values::Texts, "of the Service for UDP alone"),
    spec("gateway.service.udp.loadBalancerIP", Values::Text, "of the Service for UDP alone"),
    spec("gateway.streamMemoryMiB", Values::Integer(16, 65_536), "MiB that a gateway holds for slow readers"),
    spec("gateway.transit", SWITCH, "whether other clusters may reach each other through the gateways"),
    spec("image.pullPolicy", Values::OneOf(&["Always", "IfNotPresent", "Never"]), "pull policy of the image"),
    spec(
        "image.pullSecrets",
        Values::ListOf(|name| !name.is_empty(), "names of Secrets"),
        "Secrets for a private registry",
    ),
    spec("injection.enabled", SWITCH, "whether a webhook injects sidecars"),
    spec("injection.excludedNamespaces", NAMES, "further namespaces whose pods never get a sidecar"),
    spec(
        "injection.failurePolicy",
        FAILURE_POLICY,
        "whether pods that need a sidecar can start without one while control is down",
    ),
    spec(
        "injection.istioLabels",
        SWITCH,
        "whether Istio's labels request a sidecar; false next to an Istio installation",
    ),
    spec(
        "injection.policy",
        Values::OneOf(&["disabled", "enabled"]),
        "whether pods without an injection label get a sidecar",
    ),
    spec("injection.proxy.concurrency", Values::Integer(1, 1024), "worker threads of a sidecar"),
    spec(
        "injection.proxy.holdApplicationUntilProxyStarts",
        SWITCH,
        "whether applications start only after their sidecar",
    ),
    spec(
        "injection.proxy.enablePrometheusMerge",
        SWITCH,
        "whether Prometheus scrapes applications through their sidecar",
    ),
    spec(
        "injection.proxy.istioNames",
        SWITCH,
        "whether proxies have Istio's container name, for monitoring that looks for it",
    ),
    spec(
        "injection.proxy.rewriteAppHTTPProbers",
        SWITCH,
        "whether the sidecar forwards HTTP probes to the application",
    ),
    spec(
        "injection.proxy.traffic",
        Values::Texts,
        "captured traffic, by the names of the annotations traffic.sidecar.istio.io/*",
    ),
    spec("injection.resources", Values::Amounts, "resource requests and limits of a sidecar"),
    spec("injection.revision", NAME, "revision that the label istio.io/rev selects"),
    spec("injection.timeoutSeconds", Values::Integer(1, 30), "seconds that the API server waits for the webhook"),
    spec(
        "istioCRDs.enabled",
        SWITCH,
        "whether the CRDs of Istio's networking, security and telemetry kinds are installed",
    ),
    spec("log", Values::Text, "log filter of every component, such as info"),
    spec("meshConfig", Values::MeshConfig, "providers and defaults of telemetry and security, as in Istio"),
    spec("metrics.prometheusAnnotations", SWITCH, "whether pods have annotations for Prometheus"),
    spec("networkPolicy.enabled", SWITCH, "whether NetworkPolicies allow only the components' ports"),
    spec("rbac.aggregate", SWITCH, "whether the cluster roles view, edit and admin include the mesh's objects"),
    spec("rbac.gatewayNamespaces", SOME_NAMESPACES, "where control may deploy the proxies of Gateways"),
    spec("rbac.requireLogin", SWITCH, "whether operations without a proven user are refused"),
    spec("rbac.secretNamespaces", SOME_NAMESPACES, "where control may read Secrets and ConfigMaps"),
    spec("validation.enabled", SWITCH, "whether a webhook validates objects when they are applied"),
    spec(
        "validation.failurePolicy",
        FAILURE_POLICY,
        "whether objects can be applied without validation while control is down",
    ),
];

/// Values of the chart that are not settings, and the options to use instead.
pub const REPLACEMENTS: [(&str, &str); 6] = [
    ("cluster.name", "--cluster NAME of `isthmus install`"),
    ("crds.keep", "--keep-crds of `isthmus uninstall`"),
    ("image.digest", "--image NAME@DIGEST"),
    ("image.repository", "--image NAME:TAG"),
    ("image.tag", "--image NAME:TAG"),
    ("mesh.domain", "--mesh DOMAIN of `isthmus install`"),
];

/// Returns all settings.
pub fn all() -> impl Iterator<Item = &'static SettingSpec> {
    static ALL: ([[SettingSpec; 8]; 6], [SettingSpec; 60]) = (COMPONENT_SETTINGS, OTHER_SETTINGS);
    ALL.0
        .iter()
        .flatten()
        .chain(&ALL.1)
        .chain(&INGRESS_SETTINGS)
        .chain(&CLUSTERSET_SETTINGS)
        .chain(&PLATFORM_SETTINGS)
        .chain(&NODE_SETTINGS)
        .chain(&AMBIENT_SETTINGS)
        .chain(&ISTIO_SETTINGS)
}

/// Finds a setting by its name. For an entry of a map, returns the map and the path of the entry in it. A dot inside a key
/// is written `\.`.
pub fn find(key: &str) -> Option<(&'static SettingSpec, Vec<String>)> {
    all().find_map(|spec| {
        let rest = key.strip_prefix(spec.name)?;
        if rest.is_empty() {
            return Some((spec, vec![]));
        }
        let path = rest.strip_prefix('.').filter(|_| spec.value_type.has_entries())?;
        let parts: Vec<_> = path.replace("\\.", "\0").split('.').map(|part| part.replace('\0', ".")).collect();
        parts.iter().all(|part| !part.is_empty()).then_some((spec, parts))
    })
}

/// Returns all names, sorted and separated by commas.
pub fn join_names() -> String {
    let mut names: Vec<_> = all().map(|spec| spec.name).collect();
    names.sort_unstable();
    names.join(", ")
}

/// Returns the option that replaces a value which is not a setting.
pub fn replacement(key: &str) -> Option<&'static str> {
    REPLACEMENTS.iter().find(|(name, _)| *name == key).map(|(_, option)| *option)
}
