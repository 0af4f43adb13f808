# The values of Istio's chart istio-discovery on the test bed.
global:
  hub: localhost
  tag: "1"
  imagePullPolicy: Never
  # The image of the proxy has nft, and no iptables.
  nativeNftables: true
  # With the default requests, a node of two cores has room for only a dozen pods.
  proxy:
    resources:
      requests: {cpu: 20m, memory: 64Mi}
resources:
  requests: {cpu: 100m, memory: 256Mi}
autoscaleEnabled: false
# Envoy's own build lacks the filters istio.stats, istio.metadata_exchange and istio.alpn, and rejects listeners that name them.
telemetry: {enabled: false}
env:
  PILOT_ENABLE_METADATA_EXCHANGE: "false"
  PILOT_ENABLE_ALPN_FILTER: "false"
meshConfig:
  accessLogFile: /dev/stdout
