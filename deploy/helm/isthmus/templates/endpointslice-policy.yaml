{{- /*
Control writes the EndpointSlices of imports into every namespace. RBAC cannot limit that by label, and a slice with the label
kubernetes.io/service-name would take over the traffic of any Service. So this policy confines control to its own slices, which
kube-proxy ignores.
*/ -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: isthmus-endpointslices
  labels:
    {{- include "isthmus.commonLabels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [discovery.k8s.io]
        apiVersions: ["*"]
        resources: [endpointslices]
        operations: [CREATE, UPDATE, DELETE]
  matchConditions:
    - name: control
      expression: "request.userInfo.username == 'system:serviceaccount:isthmus-system:control'"
  validations:
    - expression: >-
        [dyn(object), dyn(oldObject)].all(slice, slice == null || has(slice.metadata.labels)
        && 'endpointslice.kubernetes.io/managed-by' in slice.metadata.labels
        && slice.metadata.labels['endpointslice.kubernetes.io/managed-by'] == 'mcs-controller.isthmus.dev')
      message: "control may write only the EndpointSlices that it manages"
    - expression: "object == null || !has(object.metadata.labels) || !('kubernetes.io/service-name' in object.metadata.labels)"
      message: "control may not write an EndpointSlice with the label kubernetes.io/service-name"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: isthmus-endpointslices
  labels:
    {{- include "isthmus.commonLabels" . | nindent 4 }}
spec:
  policyName: isthmus-endpointslices
  validationActions: [Deny]
