# Book reviews: v1 without stars, v2 with black ones, v3 with red ones.
apiVersion: v1
kind: Service
metadata:
  name: reviews
  namespace: bookinfo
  annotations:
    isthmus.dev/slo-availability: "99.9%"
    isthmus.dev/slo-latency: "99% within 1s"
  labels:
    app: reviews
spec:
  selector:
    app: reviews
  ports:
    - name: http
      port: 9080
      targetPort: 9080
---
# Exported to all clusters as reviews.bookinfo.svc.clusterset.local.
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata:
  name: reviews
  namespace: bookinfo
