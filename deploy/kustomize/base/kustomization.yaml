# The objects of the chart with its default values. An overlay has to set the name of the cluster:
#
#   resources: [PATH/deploy/kustomize/base]
#   patches:
#     - target: {kind: ConfigMap, name: isthmus}
#       patch: |
#         - {op: replace, path: /data/cluster, value: us-east}
#         - {op: replace, path: /data/image, value: "registry.example/isthmus:0.6.0"}     # of the sidecars
#   images:
#     - {name: localhost/isthmus, newName: registry.example/isthmus, newTag: 0.6.0}       # of the components
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - namespace.yaml
  - crds.yaml
  - isthmus.yaml
