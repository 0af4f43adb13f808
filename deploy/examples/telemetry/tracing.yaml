# Traces every request of the cluster.
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata:
  name: mesh-default
  namespace: isthmus-system
spec:
  tracing:
    - providers: [{name: otlp}]
      randomSamplingPercentage: 100
      customTags:
        user:
          header: {name: end-user, defaultValue: anonymous}
