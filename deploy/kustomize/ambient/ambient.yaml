# Written by deploy/render from the chart deploy/helm/isthmus. Edit that.
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-control-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
rules:
  # The label and the owner of a retiring pod. The admission policy isthmus-retiring-pods limits this.
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
  # The UID of its new owner.
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [node]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-control-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-control-node}
subjects:
  - {kind: ServiceAccount, name: control, namespace: isthmus-system}
---
# RBAC cannot limit a patch to some fields. With another image in the agent's container, control would be root on the nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: isthmus-retiring-pods
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: isthmus-system}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [UPDATE]}
  matchConditions:
    - name: by-control
      expression: request.userInfo.username == 'system:serviceaccount:isthmus-system:control'
  validations:
    - expression: has(oldObject.metadata.deletionTimestamp) && object.spec == oldObject.spec
      message: control may change only the metadata of a terminating pod
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: isthmus-retiring-pods
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  policyName: isthmus-retiring-pods
  validationActions: [Deny]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: isthmus-node
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
description: The node agent of Isthmus gets the next free room on its node, and evicts no pod for it.
# The highest value outside the classes of Kubernetes itself, which always preempt.
value: 1000000000
preemptionPolicy: Never
---
# Outside kube-system, GKE admits pods with node.priorityClassName=system-node-critical only if a quota covers them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: isthmus-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  # It is not meant as a limit.
  hard: {pods: 100k}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
---
# spiffe://<cluster>.<mesh>/ns/isthmus-system/sa/node
apiVersion: v1
kind: ServiceAccount
metadata:
  name: node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
automountServiceAccountToken: false
---
# A terminating agent takes its pods out of the mesh if the namespace is being deleted, or if both this permission and the
# Service below are gone. Anything else is an outage, in which the pods stay closed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
rules:
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [isthmus-system]
    verbs: [get]
---
# The gate of an ambient pod asks whether the Service below exists, before it lets the pod start outside the mesh.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-wait
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
rules:
  - apiGroups: [""]
    resources: [services]
    resourceNames: [isthmus-node]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-node}
subjects:
  - {kind: ServiceAccount, name: node, namespace: isthmus-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-wait
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-wait}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:serviceaccounts"}
---
# Nobody connects to it. It tells agents and gates that the agent is installed.
apiVersion: v1
kind: Service
metadata:
  name: isthmus-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  ports:
    - {name: tcp-discard, port: 9, targetPort: 9, protocol: TCP}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: isthmus-node
  namespace: isthmus-system
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: node
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
spec:
  updateStrategy:
    type: RollingUpdate
    # The old agent of a node serves until the new agent is ready, so a release that does not start leaves no node without an agent.
    rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}
  selector:
    matchLabels:
      app.kubernetes.io/name: isthmus
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: isthmus
        app.kubernetes.io/component: node
        app.kubernetes.io/part-of: isthmus
        app.kubernetes.io/version: "0.6.0"
        # These pods get no sidecar, neither of Isthmus nor of Istio.
        sidecar.istio.io/inject: "false"
      annotations:
        isthmus.dev/configuration: "7959a094be50ff3c"
        prometheus.io/scrape: "true"
        # Without prometheus.io/port, Prometheus scrapes each declared port: that of the agent and that of the proxy.
        prometheus.io/path: /metrics
    spec:
      serviceAccountName: node
      # A replaced pod ends with its last connection, and after this time at the latest.
      terminationGracePeriodSeconds: 86400
      # Only control has a token for the API server.
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        # The proxy reads the token as a member of this group.
        fsGroup: 1337
        seccompProfile: {type: RuntimeDefault}
      priorityClassName: "isthmus-node"
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      containers:
        - name: agent
          image: "localhost/isthmus:0.6.0"
          imagePullPolicy: IfNotPresent
          args: [node-agent, --config, /etc/isthmus/node.yaml]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: ISTHMUS_MESH, valueFrom: {configMapKeyRef: {name: isthmus, key: mesh}}}
            - {name: ISTHMUS_CLUSTER, valueFrom: {configMapKeyRef: {name: isthmus, key: cluster}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ISTHMUS_REGION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}}
            - {name: ISTHMUS_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
          securityContext:
            # Only root gets the capabilities that a container adds.
            runAsUser: 0
            runAsGroup: 0
            runAsNonRoot: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # SYS_PTRACE and DAC_OVERRIDE open the network namespace of another user's process, SYS_ADMIN enters it, and NET_ADMIN and
              # NET_RAW write its rules. SYS_CHROOT tries the CNI plugin in the node's root directory.
              add: [SYS_ADMIN, NET_ADMIN, NET_RAW, SYS_PTRACE, DAC_OVERRIDE, SYS_CHROOT]
            # The default profiles keep a container from the processes of other containers, and from the files of the node.
            appArmorProfile: {type: Unconfined}
            seLinuxOptions: {type: spc_t}
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 32Mi
          # Any response is enough: a restart does not help a process that waits for something.
          startupProbe: {httpGet: {path: /healthz, port: 15021}, periodSeconds: 1, failureThreshold: 60, terminationGracePeriodSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: 15021}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6, terminationGracePeriodSeconds: 5}
          readinessProbe: {httpGet: {path: /healthz/ready, port: 15021}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3}
          ports:
            # The health ports of this pod are not declared, because Prometheus would scrape them.
            - {name: metrics, containerPort: 15020, protocol: TCP}
          volumeMounts:
            - {name: configuration, mountPath: /etc/isthmus, readOnly: true}
            - {name: state, mountPath: /var/lib/isthmus}
            - {name: tmp, mountPath: /tmp}
            - {name: isthmus-token, mountPath: /var/run/secrets/isthmus, readOnly: true}
            - {name: isthmus-roots, mountPath: /var/run/isthmus/roots, readOnly: true}
            - {name: host-proc, mountPath: /host/proc, readOnly: true}
            - {name: host-run, mountPath: /host/var/run/isthmus-node}
            - {name: agent-socket, mountPath: /var/run/isthmus-agent}
            - {name: host-state, mountPath: /host/var/lib/isthmus-node}
            - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        - name: proxy
          image: "localhost/isthmus:0.6.0"
          imagePullPolicy: IfNotPresent
          args: [node-proxy, --config, /etc/isthmus/node-proxy.yaml]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: ISTHMUS_MESH, valueFrom: {configMapKeyRef: {name: isthmus, key: mesh}}}
            - {name: ISTHMUS_CLUSTER, valueFrom: {configMapKeyRef: {name: isthmus, key: cluster}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ISTHMUS_REGION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}}
            - {name: ISTHMUS_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
          securityContext:
            runAsNonRoot: true
            runAsUser: 1337
            runAsGroup: 1337
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 200m
              memory: 128Mi
          # Any response is enough: a restart does not help a process that waits for something.
          startupProbe: {httpGet: {path: /healthz, port: 15032}, periodSeconds: 1, failureThreshold: 60, terminationGracePeriodSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: 15032}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6, terminationGracePeriodSeconds: 5}
          ports:
            - {name: proxy-metrics, containerPort: 15031, protocol: TCP}
          # It parses the traffic of pods, so it shares no directory with the node, and can write none that the agent reads.
          volumeMounts:
            - {name: configuration, mountPath: /etc/isthmus, readOnly: true}
            - {name: proxy-state, mountPath: /var/lib/isthmus}
            - {name: proxy-tmp, mountPath: /tmp}
            - {name: isthmus-token, mountPath: /var/run/secrets/isthmus, readOnly: true}
            - {name: isthmus-roots, mountPath: /var/run/isthmus/roots, readOnly: true}
            - {name: agent-socket, mountPath: /var/run/isthmus-agent, readOnly: true}
      volumes:
        - name: configuration
          configMap: {name: isthmus}
        - name: state
          emptyDir: {medium: Memory}
        - name: tmp
          emptyDir: {}
        - name: proxy-state
          emptyDir: {medium: Memory}
        - name: proxy-tmp
          emptyDir: {}
        - name: agent-socket
          emptyDir: {medium: Memory}
        # The kubelet renews a token after 24 h, but not in a terminating pod. So 48 h leave a day for the drain.
        - name: isthmus-token
          projected:
            # 0440 in decimal, which all YAML parsers read alike.
            defaultMode: 288
            sources:
              - serviceAccountToken: {audience: isthmus.dev, path: token, expirationSeconds: 172800}
        # Control creates it. The pod waits until then.
        - name: isthmus-roots
          configMap: {name: isthmus-roots}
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
