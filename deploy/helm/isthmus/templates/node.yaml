{{- /* The node agent, which sets up traffic capture in pods that have no privileges, and in ambient mode the node proxy. */ -}}
{{- $values := include "isthmus.nodeValues" . | fromYaml }}
{{- if $values.node.enabled }}
{{- $role := dict "root" . "component" "node" "values" $values.node "isAmbient" $values.ambient.enabled }}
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
      {{- if $role.isAmbient }}
      # A replaced pod ends with its last connection, and after this time at the latest.
      terminationGracePeriodSeconds: {{ int $values.ambient.drainSeconds }}
      {{- else }}
      # The agent has no connections to drain.
      terminationGracePeriodSeconds: 10
      {{- end }}
      {{- include "isthmus.pod" $role | nindent 6 }}
      containers:
        - {{ include "isthmus.container" (merge (dict "healthPort" (ternary 15021 "health" $role.isAmbient)) $role) | nindent 10 | trim }}
          ports:
            {{- if $role.isAmbient }}
            # The health ports of this pod are not declared, because Prometheus would scrape them.
            - {name: metrics, containerPort: 15020, protocol: TCP}
            {{- else }}
            {{- include "isthmus.ports" . | nindent 12 }}
            {{- end }}
          volumeMounts:
            - {name: configuration, mountPath: /etc/isthmus, readOnly: true}
            - {name: state, mountPath: /var/lib/isthmus}
            - {name: tmp, mountPath: /tmp}
            {{- include "isthmus.identityMounts" . | nindent 12 }}
            - {name: host-proc, mountPath: /host/proc, readOnly: true}
            - {name: host-run, mountPath: /host/var/run/isthmus-node}
            {{- if $role.isAmbient }}
            - {name: agent-socket, mountPath: /var/run/isthmus-agent}
            {{- end }}
            {{- if $values.cni.enabled }}
            - {name: cni-bin, mountPath: /host{{ $values.cni.binDir }}}
            - {name: cni-conf, mountPath: /host{{ $values.cni.confDir }}}
            {{- end }}
        {{- if $role.isAmbient }}
        - {{ include "isthmus.container" (dict "root" . "component" "node-proxy" "values" $values.ambient "healthPort" 15032) | nindent 10 | trim }}
          ports:
            - {name: proxy-metrics, containerPort: 15031, protocol: TCP}
          # It parses the traffic of pods, so it shares no directory with the node, and can write none that the agent reads.
          volumeMounts:
            - {name: configuration, mountPath: /etc/isthmus, readOnly: true}
            - {name: proxy-state, mountPath: /var/lib/isthmus}
            - {name: proxy-tmp, mountPath: /tmp}
            {{- include "isthmus.identityMounts" . | nindent 12 }}
            - {name: agent-socket, mountPath: /var/run/isthmus-agent, readOnly: true}
            {{- if include "isthmus.istio" . }}
            {{- include "isthmus.istioTokenMount" . | nindent 12 }}
            {{- end }}
        {{- end }}
      volumes:
        - name: configuration
          configMap: {name: isthmus}
        - name: state
          emptyDir: {medium: Memory}
        - name: tmp
          emptyDir: {}
        {{- if $role.isAmbient }}
        - name: proxy-state
          emptyDir: {medium: Memory}
        - name: proxy-tmp
          emptyDir: {}
        - name: agent-socket
          emptyDir: {medium: Memory}
        # The kubelet renews a token after 24 h, but not in a terminating pod. So 48 h leave a day for the drain.
        {{- end }}
        {{- include "isthmus.identityVolumes" (dict "tokenSeconds" (ternary 172800 3600 $role.isAmbient)) | nindent 8 }}
        # The agent finds the network namespace of a pod through the pod's processes.
        - name: host-proc
          hostPath: {path: /proc, type: Directory}
        # The socket of the CNI plugin, and what the agents of a node tell each other during an upgrade.
        - name: host-run
          hostPath: {path: /var/run/isthmus-node, type: DirectoryOrCreate}
        {{- if $values.cni.enabled }}
        # These two are not created: a plugin in a directory that the runtime does not search would fail every new pod of the node.
        - name: cni-bin
          hostPath: {path: {{ $values.cni.binDir }}, type: Directory}
        - name: cni-conf
          hostPath: {path: {{ $values.cni.confDir }}, type: Directory}
        {{- end }}
        {{- if and $role.isAmbient (include "isthmus.istio" .) }}
        {{- include "isthmus.istioTokenVolume" (dict "tokenSeconds" 172800) | nindent 8 }}
        {{- end }}
{{- end }}
