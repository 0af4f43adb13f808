//! The names, labels and meanings of the metrics of a node agent.

use isthmus_runtime::metrics::metric_catalog;

metric_catalog! {
    /// Pods of this node that have a gate or are ambient: `waiting`, `enrolling`, `captured`, `leaving`, `elsewhere` or
    /// `failed`.
    PODS: IntGaugeVec = "isthmus_node_pods" { state };
    /// Sandboxes that got their rules, found by the `plugin` or `scan`.
    CAPTURES: IntCounterVec = "isthmus_node_captures_total" { found_by };
    /// Pods whose rules were missing or changed, and were restored.
    REPAIRS: IntCounter = "isthmus_node_repairs_total";
    /// Failed attempts to check or write rules.
    CAPTURE_FAILURES: IntCounter = "isthmus_node_capture_failures_total";
    /// Connections of ambient pods that predate their capture, and bypass the proxy.
    OLDER_CONNECTIONS: IntGauge = "isthmus_node_older_connections";
    /// 1 while the node proxy of the same pod is connected. Only with `ambient.enabled`.
    PROXY_CONNECTED: Gauge = "isthmus_node_proxy_connected";
    /// Generations of the agent that run on this node.
    GENERATIONS: IntGauge = "isthmus_node_generations";
    /// Pods whose listeners came from another generation.
    HANDOVERS: IntCounter = "isthmus_node_handovers_total";
    /// Failed requests of the node proxy for sockets.
    SOCKET_FAILURES: IntCounter = "isthmus_node_socket_failures_total";
    /// 1 while the node's CNI configuration has the plugin. Only while the plugin is wanted.
    CNI_PLUGIN_INSTALLED: IntGauge = "isthmus_node_cni_plugin_installed";
}
