{{- /*
Takes all pods out of ambient mode and ends the node proxies: before an uninstall, and before an upgrade that removes the agent.
Otherwise the proxies would run for ambient.drainSeconds, and then leave pods whose connections are redirected to nothing.
*/ -}}
{{- $values := include "isthmus.nodeValues" . | fromYaml }}
{{- if or $values.ambient.enabled (include "isthmus.hasNodeProxies" .) }}
{{- $name := "isthmus-remove-ambient" }}
{{- $hook := ternary "pre-delete" "pre-upgrade" $values.node.enabled }}
{{- $own := dict "root" . "name" $name "hook" $hook "weight" 0 "namespace" (include "isthmus.namespace" .) }}
{{- $ofBinding := merge (dict "weight" 1) $own }}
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
  {{- include "isthmus.hookMetadata" $own | nindent 2 }}
rules:
  # It labels the pods of control, and shortens the grace period of the node proxies.
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch, delete]
  # The admin ports of the agents are on loopback.
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [isthmus-node]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "isthmus.hookMetadata" (omit $own "namespace") | nindent 2 }}
rules:
  # The nodes that are not ready, the mesh's own pods, and the pods that keep a gate.
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [list]
{{- range $kind, $metadata := dict "Role" $ofBinding "ClusterRole" (omit $ofBinding "namespace") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  {{- include "isthmus.hookMetadata" $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $own.namespace }}}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "isthmus.hookMetadata" (merge (dict "weight" 2) $own) | nindent 2 }}
    # Its log names the pods that have to be restarted.
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 290
  # When the command gives up, the pods return to ambient mode. Another attempt would take them out again.
  podFailurePolicy:
    rules:
      - {action: FailJob, onExitCodes: {operator: In, values: [1]}}
  template:
    metadata:
      labels:
        sidecar.istio.io/inject: "false"
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      {{- /* It runs where control may run, and has a token as control has. */}}
      {{- include "isthmus.pod" (dict "root" . "component" "control" "values" .Values.control) | nindent 6 }}
      containers:
        - name: remove-ambient
          image: {{ include "isthmus.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [remove-ambient]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 1Gi}
{{- end }}
