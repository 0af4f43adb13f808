//! The well-known ports of the mesh. `docs/reference/ports.md` says who may reach each.

/// Every role: state, configuration dump, log level and drain. On loopback only, unless the mesh runs on hosts.
pub const ADMIN: u16 = 15000;
/// Sidecar: outbound connections that traffic capture redirects.
pub const OUTBOUND: u16 = 15001;
/// Pod: the loopback port to which the gate connects. The node agent's rules redirect it to [`GATE_LISTENER`].
pub const GATE: u16 = 15002;
/// Pod: the loopback port on which the gate listens, until the pod's traffic is captured.
pub const GATE_LISTENER: u16 = 15003;
/// Sidecar: inbound connections, over mesh mTLS or redirected by traffic capture.
pub const INBOUND: u16 = 15006;
/// Pod, beside an Istio with ambient mode: HBONE. Traffic capture redirects it to [`INBOUND`], so nothing listens on it.
pub const HBONE: u16 = 15008;
/// Control: the configuration feed and the CA.
pub const CONTROL: u16 = 15012;
/// Control: whether a rollout may start or must abort, for Flagger and Argo Rollouts.
pub const ROLLOUTS: u16 = 15016;
/// Control: admission webhooks.
pub const WEBHOOKS: u16 = 15017;
/// Every role: Prometheus metrics.
pub const METRICS: u16 = 15020;
/// Every role: health and readiness.
pub const HEALTH: u16 = 15021;
/// The admin port of a node proxy. The agent in the same pod has [`ADMIN`], [`METRICS`] and [`HEALTH`].
pub const NODE_PROXY_ADMIN: u16 = 15030;
/// The port for Prometheus of a node proxy.
pub const NODE_PROXY_METRICS: u16 = 15031;
/// The health port of a node proxy.
pub const NODE_PROXY_HEALTH: u16 = 15032;
/// Federation member: Raft, join, publish and watch.
pub const FEDERATION: u16 = 15050;
/// Sidecar and control: the mesh's DNS. Ingress: the public zone, if it has one.
pub const DNS: u16 = 15053;
/// Control: the dashboard.
pub const DASHBOARD: u16 = 15070;
/// Sidecar: the explicit HTTP proxy.
pub const EXPLICIT_PROXY: u16 = 15080;
/// Sidecar in a pod: its metrics without those of the application, where scrape jobs for Envoy look for them.
pub const PROXY_METRICS: u16 = 15090;
/// Gateway: tunnels from other clusters over UDP; over TCP also the federation members of other clusters.
pub const GATEWAY: u16 = 15443;
/// Gateway: connections from the sidecars of its own cluster.
pub const GATEWAY_LOCAL: u16 = 15444;
/// Cluster proxy: connections that the gateways of its cluster pass on for pods without a sidecar.
pub const CLUSTER_PROXY: u16 = 15445;

/// Every port on which a sidecar listens in its pod.
pub const SIDECAR: [u16; 8] = [ADMIN, OUTBOUND, INBOUND, METRICS, HEALTH, DNS, EXPLICIT_PROXY, PROXY_METRICS];
