# Serves the shop under its public host.
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: www, namespace: default}
spec:
  selector: {istio: ingressgateway}
  servers:
    - port: {number: 80, name: http, protocol: HTTP}
      hosts: [www.shop.test]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: www, namespace: default}
spec:
  hosts: [www.shop.test]
  gateways: [www]
  http:
    - route: [{destination: {host: shop.default.svc.clusterset.local}}]
