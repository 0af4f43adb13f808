# Applies to all services without a policy of their own, and its constraints also to those whose policy has none. Only a
# policy in isthmus-system can apply to all namespaces.
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata:
  name: all
  namespace: isthmus-system
spec:
  leave:
    errorRate: {above: 0.5, over: 10s}
  caps:
    - shareOfCapacity: 0.8          # of the healthy endpoints times isthmus.dev/capacity of the Service
  failback: {after: 10s, ramp: 20s}
  constraints:
    never: [sa-east]
