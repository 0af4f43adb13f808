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
# A terminating agent takes its pods out of the mesh if the namespace is being deleted, or if both this permission and the
# Service below are gone. Anything else is an outage, in which the pods stay closed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-node
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [{{ include "isthmus.namespace" . }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-node
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-node}
subjects:
  - {kind: ServiceAccount, name: node, namespace: {{ include "isthmus.namespace" . }}}
---
# The gate of an ambient pod asks whether the Service below exists, before it lets the pod start outside the mesh.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-wait
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [services]
    resourceNames: [isthmus-node]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-wait
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-wait}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:serviceaccounts"}
---
# Nobody connects to it. It tells agents and gates that the agent is installed.
apiVersion: v1
kind: Service
metadata:
  name: isthmus-node
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  ports:
    - {name: tcp-discard, port: 9, targetPort: 9, protocol: TCP}
{{- if eq ($values.node.priorityClassName | default "") "isthmus-node" }}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: isthmus-node
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
description: The node agent of Isthmus gets the next free room on its node, and evicts no pod for it.
# The highest value outside the classes of Kubernetes itself, which always preempt.
value: 1000000000
preemptionPolicy: Never
{{- end }}
---
# Outside kube-system, GKE admits pods with node.priorityClassName=system-node-critical only if a quota covers them.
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
            - {name: host-state, mountPath: /host/var/lib/isthmus-node}
            - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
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
        # The pods that the CNI plugin holds after a reboot.
        - name: host-state
          hostPath: {path: /var/lib/isthmus-node, type: DirectoryOrCreate}
        # Only the agent gets this token, and not the proxy.
        - name: api-token
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 172800}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}]}
        {{- if and $role.isAmbient (include "isthmus.istio" .) }}
        {{- include "isthmus.istioTokenVolume" (dict "tokenSeconds" 172800) | nindent 8 }}
        {{- end }}
{{- end }}
