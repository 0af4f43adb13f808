# Written by deploy/render from the chart deploy/helm/isthmus. Edit that.
apiVersion: v1
kind: ConfigMap
metadata: {name: isthmus, namespace: isthmus-system}
data:
  mesh.yaml: |
    # Settings of the whole cluster, for control and the webhook.
    injection:
      mesh: "${ISTHMUS_MESH}"
      cluster: "${ISTHMUS_CLUSTER}"
      image: "${ISTHMUS_IMAGE}"
      imagePullPolicy: IfNotPresent
      ambient: {"enabled":true,"excludedRuntimeClasses":["gvisor","kata"],"istioLabels":true,"startupGate":true}
      controlAddress: isthmus-control.isthmus-system.svc:15012
      revision: "default"
      policy: disabled
      excludedNamespaces: []
      resources: {"limits":{"cpu":"2","memory":"512Mi"},"requests":{"cpu":"50m","memory":"64Mi"}}
      proxy: {"holdApplicationUntilProxyStarts":true,"rewriteAppHTTPProbers":true,"traffic":{}}
  node.yaml: |
    common:
      mesh: "${ISTHMUS_MESH}"
      cluster: "${ISTHMUS_CLUSTER}"
      locality: {region: "${ISTHMUS_REGION}", zone: "${ISTHMUS_ZONE}"}
      name: "${POD_NAME}"
      address: "${POD_IP}"
      # Operators connect through the API server.
      admin: 127.0.0.1
      state_dir: /var/lib/isthmus
      log: "info"
      enrolment:
        service_account_token: /var/run/secrets/isthmus/token
        roots: /var/run/isthmus/roots/roots.pem
        trust_domain: "${ISTHMUS_CLUSTER}.${ISTHMUS_MESH}"
        control: isthmus-control.isthmus-system.svc:15012
    control: isthmus-control.isthmus-system.svc:15012
    node: "${NODE_NAME}"
    # Each directory of the node is mounted at this path followed by its own.
    host_root: /host
    ambient: {proxy_socket: /var/run/isthmus-agent/agent.sock}
  node-proxy.yaml: |
    common:
      mesh: "${ISTHMUS_MESH}"
      cluster: "${ISTHMUS_CLUSTER}"
      locality: {region: "${ISTHMUS_REGION}", zone: "${ISTHMUS_ZONE}"}
      name: "proxy.${POD_NAME}"
      address: "${POD_IP}"
      # Operators connect through the API server.
      admin: 127.0.0.1
      state_dir: /var/lib/isthmus
      log: "info"
      enrolment:
        service_account_token: /var/run/secrets/isthmus/token
        roots: /var/run/isthmus/roots/roots.pem
        trust_domain: "${ISTHMUS_CLUSTER}.${ISTHMUS_MESH}"
        control: isthmus-control.isthmus-system.svc:15012
    control: isthmus-control.isthmus-system.svc:15012
    node: "${NODE_NAME}"
    agent_socket: /var/run/isthmus-agent/agent.sock
---
# Control reads mesh.yaml when it starts, so its pods are replaced.
apiVersion: apps/v1
kind: Deployment
metadata: {name: isthmus-control, namespace: isthmus-system}
spec:
  template:
    metadata:
      annotations:
        isthmus.dev/configuration: "12a4cc314a263ace"
