# What a user of Istio has around Bookinfo: an ingress with TLS, a traffic split, and objects whose status Istio writes.
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: bookinfo, namespace: bookinfo}
spec:
  selector: {istio: ingressgateway}
  servers:
    - port: {number: 443, name: https, protocol: HTTPS}
      hosts: ["*"]
      tls: {mode: SIMPLE, credentialName: page}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: bookinfo, namespace: bookinfo}
spec:
  hosts: ["*"]
  gateways: [bookinfo]
  http:
    - route:
        - destination: {host: productpage}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: reviews, namespace: bookinfo}
spec:
  host: reviews
  trafficPolicy:
    tls: {mode: ISTIO_MUTUAL}
  subsets:
    - {name: v1, labels: {version: v1}}
    - {name: v2, labels: {version: v2}}
    - {name: v3, labels: {version: v3}}
---
# v3 runs and gets nothing, so a single request that misses this route is noticed.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: reviews, namespace: bookinfo}
spec:
  hosts: [reviews]
  http:
    - route:
        - {destination: {host: reviews, subset: v1}, weight: 75}
        - {destination: {host: reviews, subset: v2}, weight: 25}
---
# istiod writes an automatic address into the status. Nobody calls this host.
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: archive, namespace: bookinfo}
spec:
  hosts: [archive.bookinfo.test]
  location: MESH_INTERNAL
  resolution: STATIC
  ports: [{name: http, number: 80, protocol: HTTP}]
  workloadSelector: {labels: {app: archive}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: istio}
spec: {controller: istio.io/ingress-controller}
---
# istiod writes the address of its gateway into the status.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: page, namespace: bookinfo}
spec:
  ingressClassName: istio
  rules:
    - host: page.bookinfo.test
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: productpage, port: {number: 9080}}}}
