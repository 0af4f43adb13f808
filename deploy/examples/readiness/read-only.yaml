# Nobody may change a rating. The quickstart applies this in one cluster only, so that a failover would open the service.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: read-only
  namespace: bookinfo
spec:
  selector:
    matchLabels:
      app: ratings
  action: DENY
  rules:
    - to:
        - operation:
            ports: ["9080"]
            notMethods: [GET, HEAD]
