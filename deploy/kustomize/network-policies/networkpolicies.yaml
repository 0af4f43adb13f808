# Written by deploy/render from the chart deploy/helm/isthmus. Edit that.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: isthmus-control
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: isthmus
      app.kubernetes.io/component: control
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 15020, protocol: TCP}
        - {port: 15021, protocol: TCP}
        - {port: 15012, protocol: TCP}
        - {port: 15016, protocol: TCP}
        - {port: 15017, protocol: TCP}
        - {port: 15053, protocol: TCP}
        - {port: 15053, protocol: UDP}
        - {port: 15070, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: isthmus-federation
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: federation
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: isthmus
      app.kubernetes.io/component: federation
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 15020, protocol: TCP}
        - {port: 15021, protocol: TCP}
    # Control connects to it, and gateways forward the members of other clusters.
    - from:
        - podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [isthmus]}
              - {key: app.kubernetes.io/component, operator: In, values: [control, gateway]}
      ports:
        - {port: 15050, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: isthmus-gateway
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: gateway
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: isthmus
      app.kubernetes.io/component: gateway
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 15020, protocol: TCP}
        - {port: 15021, protocol: TCP}
        - {port: 15443, protocol: TCP}
        - {port: 15443, protocol: UDP}
        - {port: 15444, protocol: TCP}
---
# It selects no pod while the node agent is off.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: isthmus-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  podSelector:
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [isthmus]}
      # Control gives the second value to a replaced pod that still carries connections.
      - {key: app.kubernetes.io/component, operator: In, values: [node, node-retiring]}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 15020, protocol: TCP}
        - {port: 15021, protocol: TCP}
        - {port: 15031, protocol: TCP}
        - {port: 15032, protocol: TCP}
---
# It selects no pod while the cluster proxy is off.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: isthmus-cluster-proxy
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: cluster-proxy
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: isthmus
      app.kubernetes.io/component: cluster-proxy
  policyTypes: [Ingress]
  ingress:
    # Any pod calls imports at these ranges.
    - ports:
        - {port: 15020, protocol: TCP}
        - {port: 15021, protocol: TCP}
        - {port: 16000, endPort: 32767, protocol: TCP}
        - {port: 16000, endPort: 32767, protocol: UDP}
    # Gateways pass on the connections of other clusters to exported pods without a sidecar.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: isthmus
              app.kubernetes.io/component: gateway
      ports:
        - {port: 15445, protocol: TCP}
