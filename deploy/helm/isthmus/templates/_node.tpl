{{/* The values of the node agent and of ambient mode, and their checks. */}}

{{/*
The sections node, cni and ambient as YAML, in which node.enabled tells whether the agent runs. Values that are reused from an
earlier release lack the defaults of values.yaml.
*/}}
{{- define "isthmus.nodeValues" -}}
{{- $node := dict
  "enabled" false
  "resources" (dict "requests" (dict "cpu" "20m" "memory" "32Mi") "limits" (dict "memory" "256Mi"))
  "priorityClassName" "isthmus-node"
  "tolerations" (list (dict "operator" "Exists")) }}
{{- /* Sprig's merge would put a default in the place of an empty value, such as an empty list of tolerations. */}}
{{- range $key, $value := .Values.node }}{{ $node = set $node $key $value }}{{ end }}
{{- $node = set $node "nodeSelector" (merge (dict) ($node.nodeSelector | default dict) (dict "kubernetes.io/os" "linux")) }}
{{- $cni := merge (dict) (.Values.cni | default dict) (dict "binDir" "/opt/cni/bin" "confDir" "/etc/cni/net.d") }}
{{- $ambient := dict
  "enabled" false
  "startupGate" true
  "istioLabels" true
  "excludedRuntimeClasses" (list "gvisor" "kata")
  "resources" (dict "requests" (dict "cpu" "100m" "memory" "128Mi") "limits" (dict "memory" "2Gi"))
  "drainSeconds" 86400 }}
{{- range $key, $value := .Values.ambient }}{{ $ambient = set $ambient $key $value }}{{ end }}
{{- if (include "isthmus.istio" . | default "{}" | fromJson).ambient }}{{ $ambient = set $ambient "istioLabels" false }}{{ end }}
{{- $node = set $node "enabled" (or $node.enabled $ambient.enabled) }}
{{- toYaml (dict "node" $node "cni" $cni "ambient" $ambient) }}
{{- end }}

{{/* Refuses values that need the node agent while it is off, and a namespace that would refuse its pods. Returns nothing. */}}
{{- define "isthmus.checkNode" -}}
{{- $values := include "isthmus.nodeValues" . | fromYaml }}
{{- if $values.node.enabled }}
{{- $namespace := include "isthmus.namespace" . }}
{{- $level := dig "metadata" "labels" "pod-security.kubernetes.io/enforce" "privileged" (lookup "v1" "Namespace" "" $namespace) }}
{{- if ne $level "privileged" }}
{{- fail (printf "%s.enabled: the namespace %s enforces the Pod Security level %s, which refuses the node agent; run `kubectl label --overwrite namespace %s pod-security.kubernetes.io/enforce=privileged pod-security.kubernetes.io/warn=privileged`" (ternary "ambient" "node" $values.ambient.enabled) $namespace $level $namespace) }}
{{- end }}
{{- if and $values.cni.enabled (eq $values.cni.binDir $values.cni.confDir) }}
{{- fail "cni.binDir and cni.confDir are the same directory; set the first to that of the plugins, and the second to that of their configuration" }}
{{- end }}
{{- else if eq (.Values.injection.capture | default "") "node" }}
{{- fail "injection.capture=node needs the node agent, without which pods would never start; set node.enabled=true, or injection.capture=initContainer" }}
{{- else if $values.cni.enabled }}
{{- fail "cni.enabled needs the node agent, which installs the plugin; set node.enabled=true, or cni.enabled=false" }}
{{- else if and .Release.IsUpgrade (dig "data" "node-proxy.yaml" "" (lookup "v1" "ConfigMap" "isthmus-system" "isthmus")) }}
{{- if not (lookup "v1" "Service" "isthmus-system" "isthmus-node") }}
{{- fail "the node agents of release 0.3 do not release their ambient pods when they are removed; add node.enabled=true to this upgrade, and turn it off in the next" }}
{{- end }}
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
  # NET_RAW write its rules. SYS_CHROOT tries the CNI plugin in the node's root directory.
  add: [SYS_ADMIN, NET_ADMIN, NET_RAW, SYS_PTRACE, DAC_OVERRIDE, SYS_CHROOT]
# The default profiles keep a container from the processes of other containers, and from the files of the node.
appArmorProfile: {type: Unconfined}
seLinuxOptions: {type: spc_t}
{{- end }}
