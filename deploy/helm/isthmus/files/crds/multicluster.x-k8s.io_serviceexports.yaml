# ServiceExport of the Multi-Cluster Services API (KEP-1645), v1alpha1 and v1beta1, with the additional field `spec.consumers`.
# If another implementation has installed this kind, set crds.mcs=false.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serviceexports.multicluster.x-k8s.io
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/part-of: isthmus
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names:
    kind: ServiceExport
    listKind: ServiceExportList
    plural: serviceexports
    singular: serviceexport
    shortNames: [svcex, svcexport]
  versions:
    # Objects are stored as v1alpha1. With another stored version, the API server would refuse a rollback to the CRD of an
    # earlier release. Both versions have the same schema.
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns: &columns
        - name: Valid
          type: string
          description: Whether the Service exists and can be exported.
          jsonPath: .status.conditions[?(@.type=="Valid")].status
        - name: Programmed
          type: string
          description: Whether the proxies of this cluster have it.
          jsonPath: .status.conditions[?(@.type=="Programmed")].status
        - name: Ready
          type: string
          description: Whether other clusters get it.
          jsonPath: .status.conditions[?(@.type=="Ready")].status
        - name: Conflict
          type: string
          description: Whether another cluster exports the service with other properties.
          jsonPath: .status.conditions[?(@.type=="Conflict")].status
        - name: Reason
          type: string
          priority: 1
          description: The state of the object, with reasons.
          jsonPath: .status.conditions[?(@.type=="Ready")].message
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
      schema: &schema
        openAPIV3Schema:
          type: object
          description: Offers the Service of the same name and namespace to the other clusters.
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              description: Optional. By default the Service is offered to all clusters.
              properties:
                exportedLabels:
                  type: object
                  description: Labels for the ServiceImports.
                  additionalProperties:
                    type: string
                exportedAnnotations:
                  type: object
                  description: Annotations for the ServiceImports.
                  additionalProperties:
                    type: string
                consumers:
                  type: array
                  description: >-
                    An extension of Isthmus: the clusters that may use the Service, by name or as region:NAME
                    for a region of the MeshCluster. By default all.
                  maxItems: 256
                  items:
                    type: string
                    maxLength: 70
                    example: us-west
                    x-kubernetes-validations:
                      - rule: self.matches('^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?|region:[-A-Za-z0-9_.]+)$')
                        message: not a valid cluster name, such as us-west, or region, such as region:europe
            status:
              type: object
              description: The state of the export.
              properties:
                conditions:
                  type: array
                  description: Valid, Ready, Conflict, Accepted, ResolvedRefs and Programmed, each with a reason.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, lastTransitionTime, reason, message]
                    properties:
                      type:
                        type: string
                        maxLength: 316
                        pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      status:
                        type: string
                        enum: ["True", "False", Unknown]
                      observedGeneration:
                        type: integer
                        format: int64
                        minimum: 0
                      lastTransitionTime:
                        type: string
                        format: date-time
                      reason:
                        type: string
                        minLength: 1
                        maxLength: 1024
                        pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      message:
                        type: string
                        maxLength: 32768
    - name: v1beta1
      served: true
      storage: false
      subresources:
        status: {}
      additionalPrinterColumns: *columns
      schema: *schema
