# One member of an etcd that spans the clusters us-east, us-west and eu-west. docs/traffic/databases.md has the steps.
# The file is the same for every cluster. The member takes the name of its cluster from the ConfigMap `cluster`.
apiVersion: v1
kind: Namespace
metadata:
  name: databases
  labels:
    istio-injection: enabled
---
apiVersion: v1
kind: Service
metadata:
  name: etcd
  namespace: databases
spec:
  clusterIP: None
  # A member is ready only with a quorum, so the members have to find each other before that.
  publishNotReadyAddresses: true
  selector:
    app: etcd
  ports:
    - {name: tcp-client, port: 2379}
    - {name: tcp-peer, port: 2380}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata:
  name: etcd
  namespace: databases
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  namespace: databases
spec:
  serviceName: etcd
  replicas: 1
  selector:
    matchLabels:
      app: etcd
  template:
    metadata:
      labels:
        app: etcd
    spec:
      containers:
        - name: etcd
          image: gcr.io/etcd-development/etcd:v3.6.5
          env:
            - name: CLUSTER
              valueFrom:
                configMapKeyRef: {name: cluster, key: name}
            - name: DOMAIN
              value: etcd.databases.svc.clusterset.local
          command:
            - etcd
            - --name=$(CLUSTER)
            - --data-dir=/var/lib/etcd/data
            # The sidecars encrypt the connections between pods.
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --advertise-client-urls=http://etcd-0.$(CLUSTER).$(DOMAIN):2379
            - --initial-advertise-peer-urls=http://etcd-0.$(CLUSTER).$(DOMAIN):2380
            - --initial-cluster=us-east=http://etcd-0.us-east.$(DOMAIN):2380,us-west=http://etcd-0.us-west.$(DOMAIN):2380,eu-west=http://etcd-0.eu-west.$(DOMAIN):2380
            # In milliseconds. The defaults, 100 and 1000, are for members in one region.
            - --heartbeat-interval=250
            - --election-timeout=2500
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          readinessProbe:
            httpGet: {path: /health, port: client}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
