# The objects on which the script `check` tries a cluster.
apiVersion: v1
kind: Namespace
metadata: {name: chk}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: probes.chk.example}
spec:
  group: chk.example
  scope: Namespaced
  names: {plural: probes, singular: probe, kind: Probe}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties: {mode: {type: string, enum: [strict, permissive]}, limit: {type: integer}}
            x-kubernetes-validations: [{rule: "self.limit < 100", message: "limit is too large"}]
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: chk}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      initContainers:
      - name: capture
        image: localhost/nettools:1
        imagePullPolicy: Never
        command: [sh, -c, "nft add table ip chk && iptables -t nat -N CHK && nft list ruleset"]
        securityContext: {capabilities: {add: [NET_ADMIN]}}
      - {name: sidecar, image: "localhost/box:1", imagePullPolicy: Never, restartPolicy: Always, command: [sleep, "100000"]}
      containers:
      - name: web
        image: localhost/box:1
        imagePullPolicy: Never
        command: [sh, -c, "mkdir -p /tmp/w && hostname > /tmp/w/index.html && exec httpd -f -p 8080 -h /tmp/w"]
        readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: chk}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: headless, namespace: chk}
spec: {clusterIP: None, selector: {app: web}, ports: [{name: http, port: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: chk}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: client, image: "localhost/box:1", imagePullPolicy: Never, command: [sleep, "100000"]}]
