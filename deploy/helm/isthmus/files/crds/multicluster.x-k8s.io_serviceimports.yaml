# ServiceImport of the Multi-Cluster Services API (KEP-1645), v1alpha1 and v1beta1.
# If another implementation has installed this kind, set crds.mcs=false.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serviceimports.multicluster.x-k8s.io
  labels:
    app.kubernetes.io/name: isthmus
    app.kubernetes.io/part-of: isthmus
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names:
    kind: ServiceImport
    listKind: ServiceImportList
    plural: serviceimports
    singular: serviceimport
    shortNames: [svcim, svcimport]
  versions:
    # Objects are stored as v1alpha1. With another stored version, the API server would refuse a rollback to the CRD of an
    # earlier release. Both versions have the same schema.
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns: &columns
        - name: Type
          type: string
          description: ClusterSetIP or Headless.
          jsonPath: .spec.type
        - name: IP
          type: string
          description: The address of the service in this cluster.
          jsonPath: .spec.ips
        - name: Clusters
          type: string
          description: The clusters that export it.
          jsonPath: .status.clusters[*].cluster
        - name: Ready
          type: string
          description: Whether clients can use it.
          jsonPath: .status.conditions[?(@.type=="Ready")].status
        - name: Reason
          type: string
          priority: 1
          description: The state of the import, with reasons.
          jsonPath: .status.conditions[?(@.type=="Ready")].message
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
      schema: &schema
        openAPIV3Schema:
          type: object
          description: >-
            A service that clusters of the mesh export to this one. The mesh writes these objects; change the
            ServiceExports instead.
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              description: How the service can be reached.
              required: [ports, type]
              properties:
                type:
                  type: string
                  description: "ClusterSetIP: one address for all endpoints. Headless: no address."
                  enum: [ClusterSetIP, Headless]
                ips:
                  type: array
                  description: The addresses of a service of type ClusterSetIP, at most one for each IP family.
                  maxItems: 2
                  items:
                    type: string
                ipFamilies:
                  type: array
                  description: The families of its addresses.
                  maxItems: 2
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                    enum: [IPv4, IPv6]
                ports:
                  type: array
                  description: Its ports.
                  x-kubernetes-list-type: atomic
                  items:
                    type: object
                    required: [port]
                    properties:
                      name:
                        type: string
                        description: A DNS label. Optional if there is only one port.
                      protocol:
                        type: string
                        description: TCP, UDP or SCTP. The default is TCP.
                        default: TCP
                      appProtocol:
                        type: string
                        description: The application protocol, as in a Service.
                      port:
                        type: integer
                        format: int32
                        description: Its number.
                sessionAffinity:
                  type: string
                  description: ClientIP or None, the default. Ignored for Headless.
                sessionAffinityConfig:
                  type: object
                  description: Settings for ClientIP.
                  properties:
                    clientIP:
                      type: object
                      properties:
                        timeoutSeconds:
                          type: integer
                          format: int32
                          description: >-
                            How long a client keeps its endpoint, from 1 to 86400 seconds.
                            The default is 10800.
                internalTrafficPolicy:
                  type: string
                  description: Cluster or Local, as in a Service.
                trafficDistribution:
                  type: string
                  description: A preference among endpoints, as in a Service.
            status:
              type: object
              description: The state of the import.
              properties:
                clusters:
                  type: array
                  description: The clusters that export it.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [cluster]
                  items:
                    type: object
                    required: [cluster]
                    properties:
                      cluster:
                        type: string
                        description: The exporting cluster's name.
                endpointSliceObjects:
                  type: string
                  description: Whether EndpointSlices list its endpoints.
                  enum: [Present, Absent]
                conditions:
                  type: array
                  description: Ready, with a reason.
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
