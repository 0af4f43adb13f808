{{/* The values of the node agent, and their checks. */}}

{{/* The sections node and cni as YAML. Values that are reused from an earlier release lack the defaults of values.yaml. */}}
{{- define "isthmus.nodeValues" -}}
{{- $node := dict
  "enabled" false
  "resources" (dict "requests" (dict "cpu" "20m" "memory" "32Mi") "limits" (dict "memory" "256Mi"))
  "priorityClassName" "system-node-critical"
  "tolerations" (list (dict "operator" "Exists")) }}
{{- /* Sprig's merge would put a default in the place of an empty value, such as an empty list of tolerations. */}}
{{- range $key, $value := .Values.node }}{{ $_ := set $node $key $value }}{{ end }}
{{- $_ := set $node "nodeSelector" (merge (dict) ($node.nodeSelector | default dict) (dict "kubernetes.io/os" "linux")) }}
{{- $cni := merge (dict) (.Values.cni | default dict) (dict "binDir" "/opt/cni/bin" "confDir" "/etc/cni/net.d") }}
{{- toYaml (dict "node" $node "cni" $cni) }}
{{- end }}

{{/* Refuses values that need the node agent while it is off, and a namespace that would refuse its pods. Returns nothing. */}}
{{- define "isthmus.checkNode" -}}
{{- $values := include "isthmus.nodeValues" . | fromYaml }}
{{- if $values.node.enabled }}
{{- $namespace := include "isthmus.namespace" . }}
{{- $level := dig "metadata" "labels" "pod-security.kubernetes.io/enforce" "privileged" (lookup "v1" "Namespace" "" $namespace) }}
{{- if ne $level "privileged" }}
{{- fail (printf "node.enabled: the namespace %s enforces the Pod Security level %s, which refuses the node agent; run `kubectl label --overwrite namespace %s pod-security.kubernetes.io/enforce=privileged pod-security.kubernetes.io/warn=privileged`" $namespace $level $namespace) }}
{{- end }}
{{- if and $values.cni.enabled (eq $values.cni.binDir $values.cni.confDir) }}
{{- fail "cni.binDir and cni.confDir are the same directory; set the first to that of the plugins, and the second to that of their configuration" }}
{{- end }}
{{- else if eq (.Values.injection.capture | default "") "node" }}
{{- fail "injection.capture=node needs the node agent, without which pods would never start; set node.enabled=true, or injection.capture=initContainer" }}
{{- else if $values.cni.enabled }}
{{- fail "cni.enabled needs the node agent, which installs the plugin; set node.enabled=true, or cni.enabled=false" }}
{{- end }}
{{- end }}

{{/* The rights of the agent's container. */}}
{{- define "isthmus.agentSecurityContext" -}}
# Only root gets the capabilities that a container adds.
runAsUser: 0
runAsGroup: 0
runAsNonRoot: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
  # SYS_PTRACE and DAC_OVERRIDE open the network namespace of another user's process, SYS_ADMIN enters it, and NET_ADMIN and
  # NET_RAW write its rules.
  add: [SYS_ADMIN, NET_ADMIN, NET_RAW, SYS_PTRACE, DAC_OVERRIDE]
# The default profiles keep a container from the processes of other containers, and from the files of the node.
appArmorProfile: {type: Unconfined}
seLinuxOptions: {type: spc_t}
{{- end }}
