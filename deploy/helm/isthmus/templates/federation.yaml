{{- $role := dict "root" . "component" "federation" "values" .Values.federation -}}
# A cluster has exactly one member, because Raft IDs are never reused.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: isthmus-federation
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  replicas: 1
  serviceName: isthmus-federation
  selector:
    matchLabels:
      {{- include "isthmus.selector" $role | nindent 6 }}
  template:
    metadata:
      {{- include "isthmus.podMetadata" $role | nindent 6 }}
    spec:
      serviceAccountName: federation
      {{- include "isthmus.pod" $role | nindent 6 }}
      containers:
        - {{ include "isthmus.container" $role | nindent 10 | trim }}
          ports:
            {{- include "isthmus.ports" . | nindent 12 }}
            - {name: grpc-member, containerPort: 15050, protocol: TCP}
          volumeMounts:
            - {name: configuration, mountPath: /etc/isthmus, readOnly: true}
            - {name: state, mountPath: /var/lib/isthmus}
            - {name: tmp, mountPath: /tmp}
            - {name: federation-key, mountPath: /var/run/isthmus/federation, readOnly: true}
            {{- if .Values.federation.joinSecret }}
            - {name: join, mountPath: /var/run/isthmus/join, readOnly: true}
            {{- end }}
            {{- include "isthmus.identityMounts" . | nindent 12 }}
      volumes:
        - name: configuration
          configMap: {name: isthmus}
        - name: tmp
          emptyDir: {}
        # Control creates it. The pod waits until then.
        - name: federation-key
          secret: {secretName: isthmus-federation-key, defaultMode: 288} # 0440
        {{- with .Values.federation.joinSecret }}
        # The pod starts without it, and the member reports that it waits.
        - name: join
          secret: {secretName: {{ quote . }}, optional: true, defaultMode: 288} # 0440
        {{- end }}
        {{- include "isthmus.identityVolumes" . | nindent 8 }}
        {{- if not .Values.federation.persistence.enabled }}
        - name: state
          emptyDir: {}
        {{- end }}
  {{- with .Values.federation.persistence }}
  {{- if .enabled }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: {{ .whenDeleted }}, whenScaled: Retain}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: state
        labels:
          {{- include "isthmus.selector" $role | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- if eq .storageClass "-" }}
        storageClassName: ""
        {{- else if .storageClass }}
        storageClassName: {{ .storageClass | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .size }}}
  {{- end }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: isthmus-federation
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  selector:
    {{- include "isthmus.selector" $role | nindent 4 }}
  ports:
    - {name: grpc-member, port: 15050, targetPort: grpc-member, protocol: TCP}
{{- if .Values.federation.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: isthmus-federation
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "isthmus.selector" $role | nindent 6 }}
{{- end }}
