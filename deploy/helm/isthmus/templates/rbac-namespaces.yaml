{{- /* The permissions of control that rbac.secretNamespaces and rbac.gatewayNamespaces limit. */ -}}
{{- define "isthmus.secretRules" }}
  # Certificates for Gateways, and the roots of clients and backends.
  - apiGroups: [""]
    resources: [secrets, configmaps]
    verbs: [list, watch]
{{- end }}

{{- define "isthmus.gatewayRules" }}
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [services, serviceaccounts]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
{{- end }}

{{- /* Takes the root and "secret" or "gateway". Gives the namespaces as a JSON list, or nothing for all. */}}
{{- define "isthmus.limitedTo" }}
{{- $namespaces := dig (printf "%sNamespaces" (last .)) (list "*") (first .).Values.rbac }}
{{- if not (has "*" $namespaces) }}{{ $namespaces | uniq | sortAlpha | toJson }}{{ end }}
{{- end }}

{{- range $kind := list "secret" "gateway" }}
{{- with include "isthmus.limitedTo" (list $ $kind) | default "[]" | fromJsonArray }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: isthmus-control-{{ $kind }}s
  labels:
    {{- include "isthmus.labels" (dict "root" $ "component" "control") | nindent 4 }}
rules:
  {{- include (printf "isthmus.%sRules" $kind) $ }}
{{- range . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-control-{{ $kind }}s
  namespace: {{ quote . }}
  labels:
    {{- include "isthmus.labels" (dict "root" $ "component" "control") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: isthmus-control-{{ $kind }}s}
subjects:
  - {kind: ServiceAccount, name: control, namespace: {{ include "isthmus.namespace" $ }}}
{{- end }}
{{- end }}
{{- end }}
