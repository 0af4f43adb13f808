apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: basket
spec:
  serviceName: basket
  selector:
    matchLabels: {app: basket}
  template:
    metadata:
      labels: {app: basket}
    spec:
      terminationGracePeriodSeconds: 90
      securityContext:
        fsGroup: 2000
        runAsNonRoot: true
      initContainers:
        - name: shipper
          image: registry.example/shipper:3
          restartPolicy: Always
          startupProbe:
            grpc: {port: 9000, service: shipper}
            periodSeconds: 2
      containers:
        - name: basket
          image: registry.example/basket:4
          ports:
            - {name: web, containerPort: 8080}
            - {name: store, containerPort: 6379}
          livenessProbe:
            httpGet:
              path: /healthz
              port: web
              scheme: HTTPS
              httpHeaders:
                - {name: x-costs, value: $(USER) pays 5$}
            initialDelaySeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            tcpSocket: {port: store}
            periodSeconds: 3
          startupProbe:
            exec:
              command: [/bin/basket, --is-up]
          volumeMounts:
            - {name: data, mountPath: /data}
        - name: exporter
          image: registry.example/exporter:1
          livenessProbe:
            httpGet: {path: /, port: metrics}
          readinessProbe:
            httpGet: {host: status.example.com, path: /, port: 443}
          startupProbe:
            httpGet: {path: /a b, port: 9100}
      volumes:
        - name: config
          configMap: {name: basket, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
