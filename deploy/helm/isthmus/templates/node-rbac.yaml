{{- /*
Control takes a terminating pod of isthmus-node out of its DaemonSet, whose rollout would otherwise wait for the pod's last
connection. That is also needed after ambient mode is turned off, so these objects exist whenever the agent runs.
*/ -}}
{{- if (include "isthmus.nodeValues" . | fromYaml).node.enabled }}
{{- $labels := include "isthmus.labels" (dict "root" . "component" "control") }}
{{- $namespace := include "isthmus.namespace" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: isthmus-control-node
  namespace: {{ $namespace }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  # The label and the owner of a retiring pod. The admission policy isthmus-retiring-pods limits this.
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
  # The UID of its new owner.
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [node]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: isthmus-control-node
  namespace: {{ $namespace }}
  labels:
    {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-control-node}
subjects:
  - {kind: ServiceAccount, name: control, namespace: {{ $namespace }}}
---
# RBAC cannot limit a patch to some fields. With another image in the agent's container, control would be root on the nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: isthmus-retiring-pods
  labels:
    {{- $labels | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ $namespace }}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [UPDATE]}
  matchConditions:
    - name: by-control
      expression: request.userInfo.username == 'system:serviceaccount:{{ $namespace }}:control'
  validations:
    - expression: has(oldObject.metadata.deletionTimestamp) && object.spec == oldObject.spec
      message: control may change only the metadata of a terminating pod
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: isthmus-retiring-pods
  labels:
    {{- $labels | nindent 4 }}
spec:
  policyName: isthmus-retiring-pods
  validationActions: [Deny]
{{- end }}
