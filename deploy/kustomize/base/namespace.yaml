# The namespace of the mesh's components, which need no privileges, except the node agent.
apiVersion: v1
kind: Namespace
metadata:
  name: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/part-of: isthmus
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
