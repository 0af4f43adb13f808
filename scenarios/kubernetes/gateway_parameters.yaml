# A Gateway whose objects are patched for its class and for itself. .ci/gateway-conformance applies it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: gateway-defaults
  namespace: isthmus-system
  labels: {gateway.istio.io/defaults-for-class: istio}
data:
  deployment: "spec: {replicas: 3}"
  podDisruptionBudget: "spec: {minAvailable: 1}"
---
apiVersion: v1
kind: ConfigMap
metadata: {name: edge}
data:
  deployment: |
    spec:
      replicas: 2
      template:
        spec:
          containers: [{name: istio-proxy, resources: {requests: {cpu: 12m}}}]
  service: |
    spec:
      ports: [{port: 80, nodePort: 30080}, {port: 15021, $patch: delete}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: istio
  infrastructure:
    parametersRef: {group: "", kind: ConfigMap, name: edge}
  listeners: [{name: http, port: 80, protocol: HTTP}]
