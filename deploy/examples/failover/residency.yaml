# Requests for the services with the label `residency: regional` never leave their region, even if they fail.
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata:
  name: stay-in-region
  namespace: bookinfo
spec:
  services:
    selector:
      matchLabels: {residency: regional}
  constraints:
    regions: ["@SameAsImporter@"]
