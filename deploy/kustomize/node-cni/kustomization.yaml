# The node agent with its CNI plugin, like node.enabled and cni.enabled of the chart. Add it to an overlay over the base, in place
# of the component `node`, whose notes apply too:
#
#   components: [PATH/deploy/kustomize/node-cni]
#
# If the agent does not find the runtime's directories, the overlay has to name them in node.yaml of the ConfigMap isthmus.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - node-cni.yaml
patches:
  - path: node-cni-configuration.yaml
  # The other levels refuse the agent's capabilities and its directories of the node.
  - patch: |
      apiVersion: v1
      kind: Namespace
      metadata:
        name: isthmus-system
        labels:
          pod-security.kubernetes.io/enforce: privileged
          pod-security.kubernetes.io/warn: privileged
