apiVersion: v1
kind: Namespace
metadata:
  name: bookinfo
  labels:
    isthmus.dev/global: "true"
---
apiVersion: v1
kind: Service
metadata:
  name: reviews
  namespace: bookinfo
  labels: {app: reviews, answer: "no"}
  annotations:
    isthmus.dev/capacity: "200"
spec:
  clusterIP: 10.61.0.77
  internalTrafficPolicy: Cluster
  selector: {app: reviews}
  ports:
    - {name: http, port: 9080, targetPort: web}
    - {name: grpc-more, port: 9081, targetPort: 9090, appProtocol: grpc}
    - {name: dns, port: 53, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: ratings
  namespace: bookinfo
spec:
  clusterIP: None
  selector: {app: ratings, version: "1"}
  ports:
    - {name: tcp, port: 27017}
---
apiVersion: v1
kind: Service
metadata:
  name: ledger
  namespace: bookinfo
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - {name: sql, port: 5432}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: ledger-1
  namespace: bookinfo
  labels: {kubernetes.io/service-name: ledger}
addressType: IPv4
endpoints:
  - addresses: [10.41.1.3]
    conditions: {ready: false, serving: true}
    zone: us-east-a
  - {addresses: [192.0.2.7]}
ports:
  - {name: sql, port: 5433, protocol: TCP}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata:
  name: reviews
  namespace: bookinfo
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata:
  name: reviews
  namespace: bookinfo
spec:
  host: reviews
  trafficPolicy:
    outlierDetection: {consecutive5xxErrors: 3, baseEjectionTime: 30s}
  subsets:
    - name: v1
      labels: {version: "1"}
    - name: "no"
      labels: {version: "1.20"}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata:
  name: reviews
  namespace: bookinfo
spec:
  hosts: [reviews]
  http:
    - name: ten percent
      match:
        - uri: {prefix: "/tab\there"}
          headers: {end-user: {exact: "012"}}
      route:
        - {destination: {host: reviews, subset: v1}, weight: 90}
        - {destination: {host: reviews, subset: "no"}, weight: 10}
      timeout: 1.5s
      retries: {attempts: 3, perTryTimeout: 300ms}
    - route:
        - {destination: {host: reviews, port: {number: 9080}}}
---
apiVersion: isthmus.dev/v1alpha1
kind: MeshCluster
metadata:
  name: us-east
spec:
  consent: strict
  imports: {bookinfo: [us-west]}
  properties: {tier: "1"}
  staleAfter: 2h
---
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata:
  name: near
  namespace: bookinfo
spec:
  services: {names: [reviews]}
  constraints: {never: [us-west]}
