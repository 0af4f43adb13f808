{{- /* The node agent, which sets up traffic capture in pods that have no privileges. */ -}}
{{- $values := include "isthmus.nodeValues" . | fromYaml }}
{{- if $values.node.enabled }}
{{- $role := dict "root" . "component" "node" "values" $values.node }}
---
# spiffe://<cluster>.<mesh>/ns/isthmus-system/sa/node
apiVersion: v1
kind: ServiceAccount
metadata:
  name: node
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
automountServiceAccountToken: false
---
# Outside kube-system, GKE admits pods of this priority class only if a quota covers them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: isthmus-node
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  # It is not meant as a limit.
  hard: {pods: 100k}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: isthmus-node
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  updateStrategy:
    type: RollingUpdate
    # The old agent of a node serves until the new agent is ready, so a release that does not start leaves no node without an agent.
    rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}
  selector:
    matchLabels:
      {{- include "isthmus.selector" $role | nindent 6 }}
  template:
    metadata:
      {{- include "isthmus.podMetadata" $role | nindent 6 }}
    spec:
      serviceAccountName: node
      # The agent has no connections to drain.
      terminationGracePeriodSeconds: 10
      {{- include "isthmus.pod" $role | nindent 6 }}
      containers:
        - {{ include "isthmus.container" $role | nindent 10 | trim }}
          ports:
            {{- include "isthmus.ports" . | nindent 12 }}
          volumeMounts:
            - {name: configuration, mountPath: /etc/isthmus, readOnly: true}
            - {name: state, mountPath: /var/lib/isthmus}
            - {name: tmp, mountPath: /tmp}
            {{- include "isthmus.identityMounts" . | nindent 12 }}
            - {name: host-proc, mountPath: /host/proc, readOnly: true}
            {{- if $values.cni.enabled }}
            - {name: cni-bin, mountPath: /host{{ $values.cni.binDir }}}
            - {name: cni-conf, mountPath: /host{{ $values.cni.confDir }}}
            - {name: cni-socket, mountPath: /host/var/run/isthmus-node}
            {{- end }}
      volumes:
        - name: configuration
          configMap: {name: isthmus}
        - name: state
          emptyDir: {medium: Memory}
        - name: tmp
          emptyDir: {}
        {{- include "isthmus.identityVolumes" . | nindent 8 }}
        # The agent finds the network namespace of a pod through the pod's processes.
        - name: host-proc
          hostPath: {path: /proc, type: Directory}
        {{- if $values.cni.enabled }}
        # These two are not created: a plugin in a directory that the runtime does not search would fail every new pod of the node.
        - name: cni-bin
          hostPath: {path: {{ $values.cni.binDir }}, type: Directory}
        - name: cni-conf
          hostPath: {path: {{ $values.cni.confDir }}, type: Directory}
        - name: cni-socket
          hostPath: {path: /var/run/isthmus-node, type: DirectoryOrCreate}
        {{- end }}
{{- end }}
