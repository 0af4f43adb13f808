# The failover of one service. A policy applies to services of its own namespace.
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata:
  name: reviews
  namespace: bookinfo
spec:
  services:
    names: [reviews]
  tiers:                            # in order; clusters that no tier selects follow, nearest first
    - name: own
      clusters: ["@SameAsImporter@"]
    - name: america
      regions: [us-east, us-west]
      weights: {us-west: 3}         # three times what us-east gets
    - name: anywhere
      nearest: true                 # the others, each as a tier, by round trip time
  leave:
    healthyShare: 0.7               # below 7 of 10 healthy endpoints the next tier gets a part
    healthyAtLeast: 1
    errorRate: {above: 0.2, below: 0.05, over: 10s}
    latency: {above: 500ms, below: 200ms, percentile: 90, over: 10s}
  caps:                             # for all other clusters together; the next tier gets the excess
    - clusters: [us-west]
      requestsPerSecond: 400
  failback:
    after: 30s                      # without problems
    ramp: 60s
  whenNothingHealthy: Fail
