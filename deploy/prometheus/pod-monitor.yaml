# For the Prometheus Operator: scrapes the sidecars, with the metrics of their applications, and the components.
# Add the labels that the podMonitorSelector of your Prometheus asks for.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: isthmus-sidecars, namespace: isthmus-system}
spec:
  namespaceSelector: {any: true}
  selector:
    matchExpressions:
      - {key: isthmus.dev/injected, operator: Exists}
  podMetricsEndpoints:
    - {port: isthmus-metrics, path: /stats/prometheus}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: isthmus-components, namespace: isthmus-system}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: isthmus}
  podMetricsEndpoints:
    - {port: metrics}
    # The node proxies of ambient mode. The selector also matches those that are retiring.
    - {port: proxy-metrics}
