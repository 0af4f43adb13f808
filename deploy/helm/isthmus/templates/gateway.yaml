{{- $hostPort := eq .Values.gateway.exposure "HostPort" -}}
{{- /* With --reuse-values, the values of an earlier release lack the key. */ -}}
{{- $timeout := ternary .Values.gateway.handoverTimeoutSeconds 180 (hasKey .Values.gateway "handoverTimeoutSeconds") -}}
{{- /* A successor could not start while the old pod holds the port of its node. */ -}}
{{- $handover := ternary 0 (int $timeout) $hostPort -}}
{{- $role := dict "root" . "component" "gateway" "values" .Values.gateway "handoverSeconds" $handover -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: isthmus-gateway
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  replicas: {{ .Values.gateway.replicas }}
  {{- with .Values.gateway.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  strategy:
    type: RollingUpdate
    {{- if $hostPort }}
    # The port of a node is free only after the old pod has ended.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels:
      {{- include "isthmus.selector" $role | nindent 6 }}
  template:
    metadata:
      {{- include "isthmus.podMetadata" $role | nindent 6 }}
    spec:
      serviceAccountName: gateway
      # The gateway waits for its successor, drains, and then has 5 s to close and count the remaining streams.
      terminationGracePeriodSeconds: {{ add $handover (add .Values.gateway.drainDeadlineSeconds 5) }}
      {{- include "isthmus.pod" $role | nindent 6 }}
      {{- include "isthmus.spread" $role | nindent 6 }}
      containers:
        - {{ include "isthmus.container" $role | nindent 10 | trim }}
          ports:
            {{- include "isthmus.ports" . | nindent 12 }}
            - {name: tunnel-udp, containerPort: 15443, protocol: UDP{{ if $hostPort }}, hostPort: {{ .Values.gateway.hostPort }}{{ end }}}
            - {name: tunnel-tcp, containerPort: 15443, protocol: TCP{{ if $hostPort }}, hostPort: {{ .Values.gateway.hostPort }}{{ end }}}
            - {name: local, containerPort: 15444, protocol: TCP}
          volumeMounts:
            - {name: configuration, mountPath: /etc/isthmus, readOnly: true}
            - {name: state, mountPath: /var/lib/isthmus}
            - {name: tmp, mountPath: /tmp}
            {{- include "isthmus.identityMounts" . | nindent 12 }}
      volumes:
        - name: configuration
          configMap: {name: isthmus}
        # The last valid state and the key for stateless resets, for restarts of the container.
        - name: state
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        {{- include "isthmus.identityVolumes" . | nindent 8 }}
{{- if .Values.gateway.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: isthmus-gateway
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "isthmus.selector" $role | nindent 6 }}
{{- end }}
