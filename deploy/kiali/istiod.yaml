# Kiali reads the name of its cluster from this Deployment. It has no pods. Apply it once Istio is uninstalled:
#   kubectl apply -f deploy/kiali/istiod.yaml
#   kubectl -n istio-system set env deployment/istiod CLUSTER_ID=us-east
# It lacks the label `app: istiod`, so that Kiali does not try to reach it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: istiod
  namespace: istio-system
spec:
  replicas: 0
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: cluster-name-for-kiali
  template:
    metadata:
      labels: *labels
    spec:
      containers:
        - name: discovery
          image: none
