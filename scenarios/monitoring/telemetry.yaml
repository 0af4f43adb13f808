# Traces every request, changes the labels of one metric at clients, and disables another one at servers.
apiVersion: install.istio.io/v1alpha1
kind: IstioOperator
metadata: {name: mesh, namespace: isthmus-system}
spec:
  meshConfig:
    extensionProviders:
      - {name: collector, opentelemetry: {service: 127.0.0.1, port: COLLECTOR_PORT}}
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: monitoring, namespace: bookinfo}
spec:
  tracing:
    - {providers: [{name: collector}], randomSamplingPercentage: 100}
  metrics:
    - providers: [{name: prometheus}]
      overrides:
        - match: {metric: REQUEST_COUNT, mode: CLIENT}
          tagOverrides: {method: {value: request.method}, source_principal: {operation: REMOVE}}
        - {match: {metric: RESPONSE_SIZE, mode: SERVER}, disabled: true}
