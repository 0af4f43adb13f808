# The node agent, like node.enabled of the chart. Add it to an overlay over the base:
#
#   components: [PATH/deploy/kustomize/node]
#
# It captures pods with the annotation isthmus.dev/capture: node. For all pods, like injection.capture=node, the overlay has to
# replace mesh.yaml of the ConfigMap isthmus by a copy of that in node-configuration.yaml, with this line under `injection`:
#
#   capture: node
#
# Before you remove the component, restart the pods with the init container isthmus-wait without that container. They would wait
# forever after a reboot of their node.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - node.yaml
patches:
  - path: node-configuration.yaml
  # The other levels refuse the agent's capabilities and its directories of the node.
  - patch: |
      apiVersion: v1
      kind: Namespace
      metadata:
        name: isthmus-system
        labels:
          pod-security.kubernetes.io/enforce: privileged
          pod-security.kubernetes.io/warn: privileged
