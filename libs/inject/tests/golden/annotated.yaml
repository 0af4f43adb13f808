apiVersion: v1
kind: Pod
metadata:
  name: cart
  namespace: shop
  labels: {app: cart}
  annotations:
    sidecar.istio.io/interceptionMode: TPROXY
    sidecar.istio.io/proxyCPU: 200m
    sidecar.istio.io/proxyMemory: 96Mi
    sidecar.istio.io/proxyMemoryLimit: 1Gi
    sidecar.istio.io/proxyImage: registry.example/isthmus:0.9-debug
    sidecar.istio.io/rewriteAppHTTPProbers: "false"
    sidecar.istio.io/logLevel: debug
    traffic.sidecar.istio.io/includeInboundPorts: "*"
    traffic.sidecar.istio.io/excludeInboundPorts: 9090, 8081
    isthmus.dev/excludeInboundPorts: "9091"
    traffic.sidecar.istio.io/includeOutboundPorts: "27017"
    traffic.sidecar.istio.io/excludeOutboundPorts: 443,5432,443
    traffic.sidecar.istio.io/includeOutboundIPRanges: 10.0.0.0/8,fd00::/8
    traffic.sidecar.istio.io/excludeOutboundIPRanges: 10.9.0.0/16
    traffic.sidecar.istio.io/excludeInterfaces: eth1
    isthmus.dev/excludeOutboundUsers: "4000"
    isthmus.dev/excludeOutboundGroups: 5000,4000
    isthmus.dev/captureAllDNS: "true"
    proxy.istio.io/config: |
      holdApplicationUntilProxyStarts: false
      concurrency: 4
      tracing: {sampling: 10}
spec:
  containers:
    - name: cart
      image: registry.example/cart:3
      securityContext: {runAsUser: 1337}
      readinessProbe:
        httpGet: {path: /ready, port: 8080}
