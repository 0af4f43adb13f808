//! Names of labels, annotations, containers and ports. Users and other programs rely on them. Istio's names are used
//! unchanged.

use isthmus_mesh::name::SYSTEM_NAMESPACE;

/// The prefix of all labels and annotations of Isthmus.
pub const ISTHMUS_PREFIX: &str = "isthmus.dev/";
/// The label or annotation that enables the sidecar of a pod, or of all pods of a namespace: `"true"` or `"false"`.
pub const INJECT: &str = "isthmus.dev/inject";
/// The value of [`INJECT`] for a namespace in which only the pods with Istio's labels get a sidecar.
pub const ISTIO_LABELLED: &str = "istio-labelled";
/// Istio's equivalent of [`INJECT`] for pods.
pub const ISTIO_INJECT: &str = "sidecar.istio.io/inject";
/// Istio's equivalent for namespaces: `enabled` or `disabled`.
pub const ISTIO_INJECTION: &str = "istio-injection";
/// The label that puts a pod, or all pods of a namespace, into ambient mode: `ambient` or `none`.
pub const DATAPLANE_MODE: &str = "isthmus.dev/dataplane-mode";
/// Istio's equivalent.
pub const ISTIO_DATAPLANE_MODE: &str = "istio.io/dataplane-mode";
/// The revision of the control plane that injects.
pub const ISTIO_REVISION: &str = "istio.io/rev";
/// The status annotation of Istio's injector.
pub const ISTIO_STATUS: &str = "sidecar.istio.io/status";
/// Istio's templates for a pod. `sidecar` is one of them.
pub const ISTIO_TEMPLATES: &str = "inject.istio.io/templates";
/// Settings for a pod's sidecar: YAML in the format of Istio's ProxyConfig.
pub const PROXY_CONFIG: &str = "proxy.istio.io/config";
/// The kubelet's annotation on the mirror of a static pod, which cannot be changed.
pub const MIRROR_POD: &str = "kubernetes.io/config.mirror";

/// The label of an injected pod, with the release that injected it.
pub const INJECTED_LABEL: &str = "isthmus.dev/injected";
/// The status annotation of an injected pod.
pub const STATUS: &str = "isthmus.dev/status";

/// Namespaces whose pods never get a sidecar: the components of Kubernetes must start without the mesh.
pub const SYSTEM_NAMESPACES: [&str; 4] = ["kube-system", "kube-public", "kube-node-lease", SYSTEM_NAMESPACE];

/// The prefix of the added containers and volumes.
pub const PREFIX: &str = "isthmus-";
/// The init container that redirects the pod's traffic.
pub const CAPTURE_CONTAINER: &str = "isthmus-capture";
/// The init container that takes its place if the node agent redirects the traffic: the gate.
pub const WAIT_CONTAINER: &str = isthmus_mesh::model::node_pod::GATE_CONTAINER;
/// The sidecar.
pub const PROXY_CONTAINER: &str = "isthmus-proxy";
/// Istio's sidecar, and this mesh's with the value `istioNames`.
pub const ISTIO_PROXY_CONTAINER: &str = "istio-proxy";

/// The user and group of the sidecar. Its own connections are not captured.
pub const PROXY_UID: i64 = isthmus_mesh::interception::SIDECAR_ID as i64;
/// The path of the readiness endpoint of sidecars and control.
pub const READY_PATH: &str = "/healthz/ready";
