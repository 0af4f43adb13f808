apiVersion: apps/v1
kind: Deployment
metadata:
  name: reviews-v1
spec:
  selector:
    matchLabels:
      app: reviews
  template:
    metadata:
      annotations:
        isthmus.dev/status: "{\"version\":\"RELEASE\",\"digest\":\"54e68ec306521f1a\",\"containers\":[\"isthmus-capture\",\"isthmus-proxy\"],\"volumes\":[\"isthmus-pod\",\"isthmus-roots\",\"isthmus-state\",\"isthmus-token\"],\"made\":[\"metadata.annotations\",\"spec.initContainers\",\"spec.volumes\",\"prometheus.io/*\"]}"
        prometheus.io/path: /stats/prometheus
        prometheus.io/port: "15020"
        prometheus.io/scrape: "true"
      labels:
        app: reviews
        isthmus.dev/injected: "RELEASE"
        version: v1
    spec:
      containers:
      - image: docker.io/istio/examples-bookinfo-reviews-v1:1.20.3
        name: reviews
        ports:
        - containerPort: 9080
      initContainers:
      - args:
        - capture
        image: registry.example/isthmus:1
        imagePullPolicy: IfNotPresent
        name: isthmus-capture
        resources:
          limits:
            cpu: "2"
            memory: 512Mi
          requests:
            cpu: 50m
            memory: 64Mi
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
          value: REDIRECT
        - name: ISTHMUS_CAPTURED_PORTS
          value: "{\"allExcept\":[]}"
        - name: ISTHMUS_WORKLOAD
          value: reviews-v1
        image: registry.example/isthmus:1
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
            cpu: "2"
            memory: 512Mi
          requests:
            cpu: 50m
            memory: 64Mi
        restartPolicy: Always
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          privileged: false
          readOnlyRootFilesystem: true
          runAsGroup: 1337
          runAsNonRoot: true
          runAsUser: 1337
          seccompProfile:
            type: RuntimeDefault
        startupProbe:
          failureThreshold: 600
          httpGet:
            path: /healthz/ready
            port: 15021
          periodSeconds: 1
          timeoutSeconds: 3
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
      serviceAccountName: bookinfo-reviews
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
