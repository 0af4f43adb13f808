{{- /* Roles for people. Nothing is bound to them. `dashboard` is no real resource: control asks the API server about it. */ -}}
{{- range $role := list "viewer" "operator" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: isthmus-dashboard-{{ $role }}
  labels:
    {{- include "isthmus.commonLabels" $ | nindent 4 }}
rules:
  # The way to the dashboard, and to no other port of control.
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["https:isthmus-control:15070"]
    verbs: [get, create, delete]
  # The login: the API server writes the user's name into a request that nobody signs.
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create]
  - apiGroups: [isthmus.dev]
    resources: [dashboard]
    verbs: [get]
  {{- if eq $role "operator" }}
  - apiGroups: [isthmus.dev]
    resources: [dashboard/drain, dashboard/evacuate, dashboard/pin, dashboard/drill, dashboard/cancel, dashboard/revoke, dashboard/rotate, dashboard/switchover, dashboard/trace]
    verbs: [create]
  {{- end }}
{{- end }}
