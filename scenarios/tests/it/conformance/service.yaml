# A port for the server of each suite. They run beside the application echo, which shows when the service is known.
apiVersion: v1
kind: Service
metadata:
  name: conformance
  namespace: bookinfo
spec:
  selector:
    app: echo
  ports:
    - name: http
      port: 9080
      targetPort: 9080
    - name: grpc
      port: 7000
      targetPort: 7000
    - name: http2
      port: 7001
      targetPort: 7001
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata:
  name: conformance
  namespace: bookinfo
