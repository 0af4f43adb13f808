# Ambient mode, like ambient.enabled of the chart: the node agent with the node proxy. Add it to an overlay over the base, in place
# of the component `node`, whose notes apply too:
#
#   components: [PATH/deploy/kustomize/ambient]
#
# When you remove it, prune all its objects. The agents take the deletion of their DaemonSet alone for an outage.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - ambient.yaml
patches:
  - path: ambient-configuration.yaml
  - path: ambient-webhooks.yaml
  # The other levels refuse the agent's capabilities and its directories of the node.
  - patch: |
      apiVersion: v1
      kind: Namespace
      metadata:
        name: isthmus-system
        labels:
          pod-security.kubernetes.io/enforce: privileged
          pod-security.kubernetes.io/warn: privileged
