# Control's permission for the ConfigMap of CoreDNS, like dns.coredns.enabled of the chart. Add it to an overlay over the base:
#
#   components: [PATH/deploy/kustomize/coredns]
#
# The overlay also has to replace control.yaml of the ConfigMap isthmus by a copy with this line:
#
#   kubernetes: {namespace: isthmus-system, coredns: {namespace: kube-system, config_map: coredns, key: Corefile}}
#
# After `kubectl delete -k`, `isthmus uninstall` removes the mesh's block from the Corefile.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - coredns.yaml
