# The cluster proxy, like clusterProxy.enabled of the chart. Add it to an overlay over the base:
#
#   components: [PATH/deploy/kustomize/cluster-proxy]
#
# The overlay also has to replace control.yaml of the ConfigMap isthmus by a copy with this line, so that control writes the
# Services of imports:
#
#   kubernetes: {namespace: isthmus-system, cluster_proxy: {max_services: 1000}}
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - cluster-proxy.yaml
