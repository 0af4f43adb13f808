# Written by deploy/render from the chart deploy/helm/isthmus. Edit that.
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: isthmus-injection
  # Without it AKS rewrites the selectors, and the next upgrade conflicts with that change.
  annotations: {admissions.enforcer/disabled: "true"}
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: isthmus
    app.kubernetes.io/version: "0.6.0"
webhooks:
  - name: pod-opt-out.ambient-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: namespace-opt-out.ambient-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-namespace-opt-out.ambient-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"In","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-pod-opt-out.ambient-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"NotIn","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: mixed-opt-out.ambient-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"Exists"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: unlabelled.ambient-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: pod-opt-out.ambient-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: namespace-opt-out.ambient-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-namespace-opt-out.ambient-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"In","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-pod-opt-out.ambient-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"NotIn","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: mixed-opt-out.ambient-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"Exists"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: unlabelled.ambient-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"Exists"}
        - {"key":"isthmus.dev/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: pod-opt-out.ambient-istio-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: namespace-opt-out.ambient-istio-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-namespace-opt-out.ambient-istio-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"In","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-pod-opt-out.ambient-istio-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"NotIn","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: mixed-opt-out.ambient-istio-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"Exists"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: unlabelled.ambient-istio-pod.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: pod-opt-out.ambient-istio-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: namespace-opt-out.ambient-istio-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"In","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-namespace-opt-out.ambient-istio-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"In","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: istio-pod-opt-out.ambient-istio-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"NotIn","values":["disabled"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: mixed-opt-out.ambient-istio-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"Exists"}
        - {"key":"isthmus.dev/inject","operator":"NotIn","values":["false"]}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"In","values":["false"]}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
  - name: unlabelled.ambient-istio-namespace.injection.isthmus.dev
    clientConfig:
      service: {name: isthmus-control, namespace: isthmus-system, path: /inject, port: 443}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-system","kube-public","kube-node-lease","isthmus-system"]
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"Exists"}
        - {"key":"istio.io/dataplane-mode","operator":"NotIn","values":["none"]}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"istio-injection","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    objectSelector:
      matchExpressions:
        - {"key":"isthmus.dev/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"istio.io/dataplane-mode","operator":"DoesNotExist"}
        - {"key":"isthmus.dev/inject","operator":"DoesNotExist"}
        - {"key":"sidecar.istio.io/inject","operator":"DoesNotExist"}
        - {"key":"istio.io/rev","operator":"DoesNotExist"}
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
    admissionReviewVersions: [v1]
