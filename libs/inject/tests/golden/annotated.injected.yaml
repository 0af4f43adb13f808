apiVersion: v1
kind: Pod
metadata:
  annotations:
    isthmus.dev/captureAllDNS: "true"
    isthmus.dev/excludeInboundPorts: "9091"
    isthmus.dev/excludeOutboundGroups: 5000,4000
    isthmus.dev/excludeOutboundUsers: "4000"
    isthmus.dev/status: "{\"version\":\"RELEASE\",\"digest\":\"c87bf9adbbae60d7\",\"containers\":[\"isthmus-capture\",\"isthmus-proxy\"],\"volumes\":[\"isthmus-pod\",\"isthmus-roots\",\"isthmus-state\",\"isthmus-token\"],\"made\":[\"spec.initContainers\",\"spec.volumes\",\"prometheus.io/*\"]}"
    prometheus.io/path: /stats/prometheus
    prometheus.io/port: "15020"
    prometheus.io/scrape: "true"
    proxy.istio.io/config: |
      holdApplicationUntilProxyStarts: false
      concurrency: 4
      tracing: {sampling: 10}
    sidecar.istio.io/interceptionMode: TPROXY
    sidecar.istio.io/logLevel: debug
    sidecar.istio.io/proxyCPU: 200m
    sidecar.istio.io/proxyImage: registry.example/isthmus:0.9-debug
    sidecar.istio.io/proxyMemory: 96Mi
    sidecar.istio.io/proxyMemoryLimit: 1Gi
    sidecar.istio.io/rewriteAppHTTPProbers: "false"
    traffic.sidecar.istio.io/excludeInboundPorts: 9090, 8081
    traffic.sidecar.istio.io/excludeInterfaces: eth1
    traffic.sidecar.istio.io/excludeOutboundIPRanges: 10.9.0.0/16
    traffic.sidecar.istio.io/excludeOutboundPorts: 443,5432,443
    traffic.sidecar.istio.io/includeInboundPorts: "*"
    traffic.sidecar.istio.io/includeOutboundIPRanges: 10.0.0.0/8,fd00::/8
    traffic.sidecar.istio.io/includeOutboundPorts: "27017"
  labels:
    app: cart
    isthmus.dev/injected: "RELEASE"
  name: cart
  namespace: shop
spec:
  containers:
  - image: registry.example/cart:3
    name: cart
    readinessProbe:
      httpGet:
        path: /ready
        port: 8080
    securityContext:
      runAsUser: 1337
  initContainers:
  - args:
    - capture
    - --interception-mode=TPROXY
    - --exclude-inbound-ports=9091
    - --include-outbound-ports=27017
    - --exclude-outbound-ports=443,5432
    - --include-outbound-ip-ranges=10.0.0.0/8,fd00::/8
    - --exclude-outbound-ip-ranges=10.9.0.0/16
    - --exclude-interfaces=eth1
    - --exclude-users=1337,4000
    - --exclude-groups=1337,4000,5000
    - --capture-all-dns
    image: registry.example/isthmus:0.9-debug
    imagePullPolicy: IfNotPresent
    name: isthmus-capture
    resources:
      limits:
        memory: 1Gi
      requests:
        cpu: 200m
        memory: 96Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        add:
        - NET_ADMIN
        - NET_RAW
        drop:
        - ALL
      privileged: false
      readOnlyRootFilesystem: true
      runAsGroup: 0
      runAsNonRoot: false
      runAsUser: 0
      seccompProfile:
        type: RuntimeDefault
    terminationMessagePolicy: FallbackToLogsOnError
  - args:
    - proxy
    - --pod
    env:
    - name: POD_NAME
      valueFrom:
        fieldRef:
          fieldPath: metadata.name
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: POD_UID
      valueFrom:
        fieldRef:
          fieldPath: metadata.uid
    - name: POD_IP
      valueFrom:
        fieldRef:
          fieldPath: status.podIP
    - name: NODE_NAME
      valueFrom:
        fieldRef:
          fieldPath: spec.nodeName
    - name: SERVICE_ACCOUNT
      valueFrom:
        fieldRef:
          fieldPath: spec.serviceAccountName
    - name: ISTHMUS_MESH
      value: mesh.example
    - name: ISTHMUS_CLUSTER
      value: us-east
    - name: ISTHMUS_TRUST_DOMAIN
      value: us-east.mesh.example
    - name: ISTHMUS_CONTROL
      value: isthmus-control.isthmus-system.svc:15012
    - name: ISTHMUS_REGION
      valueFrom:
        fieldRef:
          fieldPath: metadata.labels['topology.kubernetes.io/region']
    - name: ISTHMUS_ZONE
      valueFrom:
        fieldRef:
          fieldPath: metadata.labels['topology.kubernetes.io/zone']
    - name: ISTHMUS_PROBES
      value: "{}"
    - name: ISTHMUS_INTERCEPTION_MODE
      value: TPROXY
    - name: ISTHMUS_WORKERS
      value: "4"
    - name: ISTHMUS_CAPTURED_PORTS
      value: "{\"allExcept\":[9091]}"
    image: registry.example/isthmus:0.9-debug
    imagePullPolicy: IfNotPresent
    name: isthmus-proxy
    ports:
    - containerPort: 15020
      name: isthmus-metrics
      protocol: TCP
    - containerPort: 15090
      name: http-envoy-prom
      protocol: TCP
    readinessProbe:
      failureThreshold: 3
      httpGet:
        path: /healthz/ready
        port: 15021
      periodSeconds: 5
      timeoutSeconds: 3
    resources:
      limits:
        memory: 1Gi
      requests:
        cpu: 200m
        memory: 96Mi
    restartPolicy: Always
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        add:
        - NET_ADMIN
        drop:
        - ALL
      privileged: false
      readOnlyRootFilesystem: true
      runAsGroup: 1337
      runAsNonRoot: false
      runAsUser: 0
      seccompProfile:
        type: RuntimeDefault
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
    - mountPath: /var/run/secrets/isthmus
      name: isthmus-token
      readOnly: true
    - mountPath: /var/run/isthmus/roots
      name: isthmus-roots
      readOnly: true
    - mountPath: /var/run/isthmus/pod
      name: isthmus-pod
      readOnly: true
    - mountPath: /var/lib/isthmus
      name: isthmus-state
  volumes:
  - name: isthmus-token
    projected:
      sources:
      - serviceAccountToken:
          audience: isthmus.dev
          expirationSeconds: 3600
          path: token
  - configMap:
      name: isthmus-roots
    name: isthmus-roots
  - downwardAPI:
      items:
      - fieldRef:
          fieldPath: metadata.labels
        path: labels
      - fieldRef:
          fieldPath: metadata.annotations
        path: annotations
    name: isthmus-pod
  - emptyDir:
      medium: Memory
    name: isthmus-state
