# Istio's Telemetry: the fields of the published API (telemetry.istio.io/v1 and v1alpha1), with
# our own descriptions. The API server accepts all fields, so that manifests for Istio can be applied. Unsupported ones are
# reported in the object's status. Do not install it next to Istio, which has its own definition.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: telemetries.telemetry.istio.io
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/part-of: isthmus
spec:
  group: telemetry.istio.io
  scope: Namespaced
  names:
    kind: Telemetry
    listKind: TelemetryList
    plural: telemetries
    singular: telemetry
    shortNames: [telemetry]
    categories: [istio-io, telemetry-istio-io]
  versions:
    - name: v1
      served: true
      storage: true
      subresources: &subresources
        status: {}
      additionalPrinterColumns: &columns
        - name: Accepted
          type: string
          description: Whether the object is valid.
          jsonPath: .status.conditions[?(@.type=="Accepted")].status
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
      schema: &schema
        openAPIV3Schema:
          type: object
          description: Metrics, access logs and traces of workloads.
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              properties:
                selector:
                  type: object
                  description: The workloads of this namespace that it is for. Without labels it is for all.
                  properties:
                    matchLabels: {type: object, additionalProperties: &text {type: string}}
                targetRef: &target
                  type: object
                  description: A gateway or waypoint of Istio. Sidecars ignore such an object.
                  properties: {group: *text, kind: *text, name: *text, namespace: *text}
                targetRefs: {type: array, items: *target}
                accessLogging:
                  type: array
                  description: Rules for access logs.
                  items:
                    type: object
                    properties:
                      match: &match
                        type: object
                        properties:
                          mode: &mode {type: string, enum: [CLIENT_AND_SERVER, CLIENT, SERVER]}
                      providers: &providers
                        type: array
                        description: Providers of the meshConfig. Without any, they are inherited.
                        items: {type: object, required: [name], properties: {name: *text}}
                      disabled: &switch {type: boolean, nullable: true}
                      filter:
                        type: object
                        description: A condition in CEL that selects what is logged.
                        properties: {expression: *text}
                metrics:
                  type: array
                  description: Rules for metrics.
                  items:
                    type: object
                    properties:
                      providers: *providers
                      reportingInterval: *text
                      overrides:
                        type: array
                        items:
                          type: object
                          properties:
                            match: {type: object, properties: {metric: *text, customMetric: *text, mode: *mode}}
                            disabled: *switch
                            tagOverrides:
                              type: object
                              description: Labels to remove, or to set to an expression in CEL.
                              additionalProperties:
                                type: object
                                properties:
                                  operation: {type: string, enum: [UPSERT, REMOVE]}
                                  value: *text
                tracing:
                  type: array
                  description: Rules for traces.
                  items:
                    type: object
                    properties:
                      match: *match
                      providers: *providers
                      randomSamplingPercentage: {type: number, format: double, nullable: true, minimum: 0, maximum: 100}
                      disableSpanReporting: *switch
                      disableContextPropagation: *switch
                      enableIstioTags: *switch
                      useRequestIdForTraceSampling: *switch
                      customTags:
                        type: object
                        description: Further attributes of spans.
                        additionalProperties:
                          type: object
                          maxProperties: 1
                          properties:
                            literal: &value {type: object, required: [value], properties: {value: *text}}
                            formatter: *value
                            header: &named {type: object, required: [name], properties: {name: *text, defaultValue: *text}}
                            environment: *named
            status:
              type: object
              description: Status fields of Istio's API.
              x-kubernetes-preserve-unknown-fields: true
    - name: v1alpha1
      served: true
      storage: false
      subresources: *subresources
      additionalPrinterColumns: *columns
      schema: *schema
