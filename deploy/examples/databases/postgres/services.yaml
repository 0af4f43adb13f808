# Applications call the Service pg, which one cluster at a time serves.
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata: {name: pg, namespace: default}
spec:
  services: {names: [pg]}
  singleActive: {initialCluster: us-east}
---
# Replication and promotion call the servers by their own names, whichever cluster is active.
apiVersion: v1
kind: Service
metadata: {name: pg-members, namespace: default}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: pg}
  ports: [{name: tcp-sql, port: 5432}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: pg-members, namespace: default}
