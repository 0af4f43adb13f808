apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: basket
spec:
  selector:
    matchLabels:
      app: basket
  serviceName: basket
  template:
    metadata:
      annotations:
        isthmus.dev/status: "{\"version\":\"RELEASE\",\"digest\":\"bdbe7cea1a0867d2\",\"containers\":[\"isthmus-capture\",\"isthmus-proxy\"],\"volumes\":[\"isthmus-pod\",\"isthmus-roots\",\"isthmus-state\",\"isthmus-token\"],\"made\":[\"metadata.annotations\",\"prometheus.io/*\"],\"probes\":{\"basket\":{\"livenessProbe\":{\"httpGet\":{\"httpHeaders\":[{\"name\":\"x-costs\",\"value\":\"$(USER) pays 5$\"}],\"path\":\"/healthz\",\"port\":\"web\",\"scheme\":\"HTTPS\"}},\"readinessProbe\":{\"tcpSocket\":{\"port\":\"store\"}}},\"shipper\":{\"startupProbe\":{\"grpc\":{\"port\":9000,\"service\":\"shipper\"}}}}}"
        prometheus.io/path: /stats/prometheus
        prometheus.io/port: "15020"
        prometheus.io/scrape: "true"
      labels:
        app: basket
        isthmus.dev/injected: "RELEASE"
    spec:
      containers:
      - image: registry.example/basket:4
        livenessProbe:
          httpGet:
            path: /app-health/basket/livez
            port: 15021
          initialDelaySeconds: 10
          timeoutSeconds: 5
        name: basket
        ports:
        - containerPort: 8080
          name: web
        - containerPort: 6379
          name: store
        readinessProbe:
          httpGet:
            path: /app-health/basket/readyz
            port: 15021
          periodSeconds: 3
        startupProbe:
          exec:
            command:
            - /bin/basket
            - --is-up
        volumeMounts:
        - mountPath: /data
          name: data
      - image: registry.example/exporter:1
        livenessProbe:
          httpGet:
            path: /
            port: metrics
        name: exporter
        readinessProbe:
          httpGet:
            host: status.example.com
            path: /
            port: 443
        startupProbe:
          httpGet:
            path: /a b
            port: 9100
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
          value: "{\"/app-health/basket/livez\":{\"httpGet\":{\"httpHeaders\":[{\"name\":\"x-costs\",\"value\":\"$$(USER) pays 5$$\"}],\"path\":\"/healthz\",\"port\":8080,\"scheme\":\"HTTPS\"},\"timeoutSeconds\":5},\"/app-health/basket/readyz\":{\"tcpSocket\":{\"port\":6379},\"timeoutSeconds\":1},\"/app-health/shipper/startupz\":{\"grpc\":{\"port\":9000,\"service\":\"shipper\"},\"timeoutSeconds\":1}}"
        - name: ISTHMUS_INTERCEPTION_MODE
          value: REDIRECT
        - name: ISTHMUS_DRAIN_DEADLINE_SECONDS
          value: "85"
        - name: ISTHMUS_CAPTURED_PORTS
          value: "{\"allExcept\":[]}"
        - name: ISTHMUS_WORKLOAD
          value: basket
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
      - image: registry.example/shipper:3
        name: shipper
        restartPolicy: Always
        startupProbe:
          httpGet:
            path: /app-health/shipper/startupz
            port: 15021
          periodSeconds: 2
      securityContext:
        fsGroup: 2000
        runAsNonRoot: true
      terminationGracePeriodSeconds: 90
      volumes:
      - configMap:
          defaultMode: 288
          name: basket
        name: config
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
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
