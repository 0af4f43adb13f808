{{- /* Returns the place of the mesh's block as JSON, as control's configuration has it, or nothing. */ -}}
{{- define "isthmus.coredns" }}
{{- $values := dig "dns" "coredns" dict .Values.AsMap }}
{{- if $values.enabled }}
{{- $namespace := $values.namespace | default "kube-system" }}
{{- toJson (dict "namespace" $namespace "config_map" ($values.configMap | default "coredns") "key" ($values.key | default "Corefile")) }}
{{- end }}
{{- end }}

{{- with include "isthmus.coredns" . | default "{}" | fromJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-control-coredns
  namespace: {{ quote .namespace }}
  labels:
    {{- include "isthmus.labels" (dict "root" $ "component" "control") | nindent 4 }}
rules:
  # The ConfigMap with the block for clusterset.local.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ quote .config_map }}]
    {{- /* k3s imports a ConfigMap that does not exist at first. */}}
    verbs: [get, patch{{ if hasSuffix ".server" .key }}, create{{ end }}]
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
  namespace: {{ quote .namespace }}
  labels:
    {{- include "isthmus.labels" (dict "root" $ "component" "control") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-control-coredns}
subjects:
  - {kind: ServiceAccount, name: control, namespace: {{ include "isthmus.namespace" $ }}}
{{- end }}
