{{- /*
Removes the mesh's block from the ConfigMap of CoreDNS: after an uninstall, and after an upgrade that turns dns.coredns.enabled off or
names another ConfigMap. These hooks run after Helm has taken control's permission for the ConfigMap away, so a pod of control that
is still running cannot put the block back.
*/ -}}

{{- /* (root, name, hook, weight, namespace) */}}
{{- define "isthmus.hookMetadata" -}}
name: {{ .name }}
{{- with .namespace }}
namespace: {{ quote . }}
{{- end }}
labels:
  {{- include "isthmus.commonLabels" .root | nindent 2 }}
annotations:
  helm.sh/hook: {{ .hook }}
  helm.sh/hook-weight: {{ quote .weight }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- /* (root, hook, place) */}}
{{- define "isthmus.corednsRemoval" }}
{{- $name := printf "isthmus-coredns-%s" .hook }}
{{- $own := dict "root" .root "name" $name "hook" .hook "weight" 0 "namespace" (include "isthmus.namespace" .root) }}
{{- $ofCoredns := merge (dict "namespace" .place.namespace) $own }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "isthmus.hookMetadata" $own | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "isthmus.hookMetadata" $ofCoredns | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ quote .place.config_map }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "isthmus.hookMetadata" (merge (dict "weight" 1) $ofCoredns) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $own.namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "isthmus.hookMetadata" (merge (dict "weight" 2) $own) | nindent 2 }}
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels:
        sidecar.istio.io/inject: "false"
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      {{- /* It runs where control may run, and has a token as control has. */}}
      {{- include "isthmus.pod" (dict "root" .root "component" "control" "values" .root.Values.control) | nindent 6 }}
      containers:
        - name: remove-dns-zone
          image: {{ include "isthmus.image" .root | quote }}
          imagePullPolicy: {{ .root.Values.image.pullPolicy }}
          args: [remove-dns-zone, {{ quote .place.namespace }}, {{ quote .place.config_map }}]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
{{- end }}

{{- $place := include "isthmus.coredns" . | default "{}" | fromJson }}
{{- if $place }}
{{- include "isthmus.corednsRemoval" (dict "root" . "hook" "post-delete" "place" $place) }}
{{- end }}
{{- if .Release.IsUpgrade }}
{{- $installed := lookup "v1" "ConfigMap" (include "isthmus.namespace" .) "isthmus" }}
{{- with dig "data" "control.yaml" "" $installed | fromYaml | dig "kubernetes" "coredns" dict }}
{{- if ne (toJson (omit . "key")) (toJson (omit $place "key")) }}
{{- include "isthmus.corednsRemoval" (dict "root" $ "hook" "post-upgrade" "place" .) }}
{{- end }}
{{- end }}
{{- end }}
