# Written by deploy/render from the chart deploy/helm/isthmus. Edit that.
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-control-coredns
  namespace: "kube-system"
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
rules:
  # The ConfigMap with the block for clusterset.local.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: ["coredns"]
    verbs: [get, patch]
  # Whether another file serves the zone, and the port of CoreDNS.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [coredns, coredns-custom]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-control-coredns
  namespace: "kube-system"
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-control-coredns}
subjects:
  - {kind: ServiceAccount, name: control, namespace: isthmus-system}
