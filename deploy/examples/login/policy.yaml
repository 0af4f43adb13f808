# Users of productpage must log in. notPaths does what pass_through_matcher does in Envoy's filter.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: login, namespace: bookinfo}
spec:
  selector: {matchLabels: {app: productpage}}
  action: CUSTOM
  provider: {name: login}
  rules: [{to: [{operation: {notPaths: [/health]}}]}]
