# All clients prefer ratings in eu-west, so that its failure moves requests whatever the round trips are.
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata:
  name: ratings
  namespace: bookinfo
spec:
  services:
    names: [ratings]
  tiers:
    - name: europe
      clusters: [eu-west]
    - name: america
      clusters: [us-east]
  failback:
    after: 1s
    ramp: 2s
