# Only the customers of us-east may call the shop.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: shop
  namespace: default
spec:
  selector:
    matchLabels:
      app: shop
  rules:
    - from:
        - source:
            principals: [us-east.mesh.local/ns/default/sa/customer]
---
# The customers prefer us-west.
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata:
  name: shop
  namespace: default
spec:
  services:
    names: [shop]
  tiers:
    - clusters: [us-west]
    - clusters: [eu-west]
