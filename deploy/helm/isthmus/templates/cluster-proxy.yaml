{{- /* The proxy through which pods without a sidecar call imports and serve exports. Control writes its Services. */ -}}
{{- $values := .Values.clusterProxy | default dict }}
{{- if $values.enabled }}
{{- $role := dict "root" . "component" "cluster-proxy" "values" $values "proxy" true }}
---
# spiffe://<cluster>.<mesh>/ns/isthmus-system/sa/cluster-proxy
apiVersion: v1
kind: ServiceAccount
metadata:
  name: cluster-proxy
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: isthmus-cluster-proxy
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  {{- /* Values that are reused from an earlier release lack the defaults. */}}
  replicas: {{ $values.replicas | default 2 }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      {{- include "isthmus.selector" $role | nindent 6 }}
  template:
    metadata:
      {{- include "isthmus.podMetadata" $role | nindent 6 }}
    spec:
      serviceAccountName: cluster-proxy
      # 5 s before the drain, 25 s for it, and 5 s to close what is left.
      terminationGracePeriodSeconds: 35
      {{- include "isthmus.pod" $role | nindent 6 }}
      {{- include "isthmus.spread" $role | nindent 6 }}
      containers:
        - {{ include "isthmus.container" $role | nindent 10 | trim }}
          # Nodes and gateways go on sending connections until they learn that the pod ends.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          # It also listens on one port from 16000 to 32767 for each port of an import.
          ports:
            {{- include "isthmus.ports" . | nindent 12 }}
            - {name: tcp-exports, containerPort: 15445, protocol: TCP}
          volumeMounts:
            - {name: pod, mountPath: /var/run/isthmus/pod, readOnly: true}
            - {name: state, mountPath: /var/lib/isthmus}
            {{- include "isthmus.identityMounts" . | nindent 12 }}
      volumes:
        - name: pod
          downwardAPI:
            items:
              - {path: labels, fieldRef: {fieldPath: metadata.labels}}
              - {path: annotations, fieldRef: {fieldPath: metadata.annotations}}
        # The last valid configuration may have private keys, so it stays off the node's disk.
        - name: state
          emptyDir: {medium: Memory}
        {{- include "isthmus.identityVolumes" . | nindent 8 }}
{{- if dig "podDisruptionBudget" "enabled" true $values }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: isthmus-cluster-proxy
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "isthmus.selector" $role | nindent 6 }}
{{- end }}
{{- end }}
