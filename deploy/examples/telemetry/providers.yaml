# A collector on this machine, such as Jaeger. On Kubernetes, `meshConfig` is a value of the chart.
apiVersion: install.istio.io/v1alpha1
kind: IstioOperator
spec:
  meshConfig:
    extensionProviders:
      - name: otlp
        opentelemetry: {service: 127.0.0.1, port: 4317}
