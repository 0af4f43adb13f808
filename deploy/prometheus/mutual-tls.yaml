# Lets clients report the security policy, which Istio's sidecars know only as servers.
# If this namespace has a Telemetry without a selector, add `metrics` to that one instead.
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: mutual-tls, namespace: isthmus-system}
spec:
  metrics:
    - providers: [{name: prometheus}]
      overrides:
        - match: {mode: CLIENT}
          tagOverrides:
            connection_security_policy: {value: "has(upstream.uri_san_peer_certificate) ? 'mutual_tls' : 'unknown'"}
