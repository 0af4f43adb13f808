{{- /* What control reads of a running Istio. */ -}}
{{- with include "isthmus.istio" . | default "{}" | fromJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-control-istio
  namespace: {{ quote .namespace }}
  labels:
    {{- include "isthmus.labels" (dict "root" $ "component" "control") | nindent 4 }}
rules:
  # Istio's roots, and the certificates that it has revoked.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [istio-ca-root-cert, istio-ca-crl]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-control-istio
  namespace: {{ quote .namespace }}
  labels:
    {{- include "isthmus.labels" (dict "root" $ "component" "control") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-control-istio}
subjects:
  - {kind: ServiceAccount, name: control, namespace: {{ include "isthmus.namespace" $ }}}
{{- end }}
