//! The metrics that only a node proxy has.

use isthmus_runtime::metrics::metric_catalog;

metric_catalog! {
    /// Pods that are `starting`, `serving`, `withdrawn` or `retired`. A retired pod has only connections from before it
    /// left or was handed over.
    PROXY_PODS: IntGaugeVec = "isthmus_node_proxy_pods" { phase };
    /// Time that the worker threads have spent on a pod.
    POD_CPU_SECONDS: CounterVec = "isthmus_node_pod_cpu_seconds_total" { served_pod };
    /// How often a pod was held back at its share or limit of `cpu`, `connections` or `memory`.
    POD_THROTTLED: IntCounterVec = "isthmus_node_pod_throttled_total" { served_pod, resource };
}
