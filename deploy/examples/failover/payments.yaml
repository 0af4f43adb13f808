# Selects clusters by properties (KEP-5939) instead of names. Each cluster sets its properties in its MeshCluster.
apiVersion: isthmus.dev/v1alpha1
kind: MeshCluster
metadata:
  name: us-east
spec:
  properties: {continent: america, provider: one}
---
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata:
  name: payments
  namespace: isthmus-system         # policies in this namespace can apply to any
spec:
  services:
    namespaces: [payments]
  tiers:
    - name: own continent, other provider
      propertySelector:
        matchProperties: {continent: "@SameAsImporter@"}
        matchExpressions:
          - {key: provider, operator: NotIn, values: ["@SameAsImporter@"]}
    - name: own continent
      propertySelector:
        matchProperties: {continent: "@SameAsImporter@"}
  constraints:
    regions: [us-east, us-west]     # never leave these regions
  whenNothingHealthy: TryAll        # use unready endpoints if there are no others
