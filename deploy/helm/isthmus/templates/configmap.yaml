{{- /* Names and image have keys of their own. Pods get them as the variables ISTHMUS_CLUSTER, ISTHMUS_MESH and ISTHMUS_IMAGE,
which the files refer to as ${...}. So a Kustomize overlay has to set each only once. */ -}}
{{- define "isthmus.configuration" -}}
{{- $values := include "isthmus.nodeValues" . | fromYaml -}}
cluster: {{ .Values.cluster.name | quote }}
mesh: {{ .Values.mesh.domain | quote }}
# The image of the sidecars.
image: {{ include "isthmus.image" . | quote }}
mesh.yaml: |
  # Settings of the whole cluster, for control and the webhook.
  injection:
    mesh: "${ISTHMUS_MESH}"
    cluster: "${ISTHMUS_CLUSTER}"
    image: "${ISTHMUS_IMAGE}"
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    {{- with .Values.image.pullSecrets }}
    imagePullSecrets: {{ toJson . }}
    {{- end }}
    {{- /* The default is left out, because control of an older release refuses the key. */}}
    {{- if eq (.Values.injection.capture | default "") "node" }}
    capture: node
    {{- end }}
    {{- /* With ambient mode off, this key makes control tell the agents that pods have to leave. Older releases refuse it. */}}
    {{- if $values.node.enabled }}
    ambient: {{ pick $values.ambient "enabled" "startupGate" "istioLabels" "excludedRuntimeClasses" | toJson }}
    {{- end }}
    {{- with include "isthmus.istio" . }}
    istio: {{ pick (fromJson .) "namespace" "ambient" | toJson }}
    {{- end }}
    controlAddress: isthmus-control.isthmus-system.svc:15012
    revision: {{ .Values.injection.revision | quote }}
    policy: {{ .Values.injection.policy }}
    excludedNamespaces: {{ .Values.injection.excludedNamespaces | toJson }}
    resources: {{ .Values.injection.resources | toJson }}
    {{- /* Helm 4 drops the defaults that are null, and Helm 3 keeps them. */}}
    {{- $proxy := .Values.injection.proxy }}
    {{- range $key, $value := .Values.injection.proxy }}
    {{- if eq (toJson $value) "null" }}{{ $proxy = omit $proxy $key }}{{ end }}
    {{- end }}
    proxy: {{ $proxy | toJson }}
control.yaml: |
  {{- include "isthmus.common" (dict "root" . "enrolled" false) | nindent 2 }}
  kubernetes: {namespace: isthmus-system
  {{- range $kind := list "secret" "gateway" }}
  {{- with include "isthmus.limitedTo" (list $ $kind) }}, {{ $kind }}_namespaces: {{ . }}{{ end }}
  {{- end }}
  {{- if dig "clusterProxy" "enabled" false .Values.AsMap }}, cluster_proxy: {max_services: {{ .Values.clusterProxy.maxServices | default 1000 | int }}}{{ end }}
  {{- with include "isthmus.coredns" . }}, coredns: {{ . }}{{ end }}
  {{- if .Values.rbac.requireLogin }}, require_login: true{{ end }}}
  {{- $dashboard := .Values.dashboard | default dict }}
  {{- $zonePrice := dig "prices" "betweenZones" 0 $dashboard }}
  {{- $regionPrice := dig "prices" "betweenRegions" 0 $dashboard }}
  {{- if or (ne (toString $zonePrice) "0") (ne (toString $regionPrice) "0") }}
  dashboard:
    https: {{ dig "https" true $dashboard }}
    prices:
      currency: {{ dig "prices" "currency" "USD" $dashboard | quote }}
      between_zones: {{ $zonePrice }}
      between_regions: {{ $regionPrice }}
  {{- else if not (dig "https" true $dashboard) }}
  dashboard: {https: false}
  {{- end }}
  {{- with .Values.meshConfig }}
  mesh_config: {{ toJson . | replace "${" "$${" }}
  {{- end }}
  {{- if or .Values.injection.enabled .Values.validation.enabled $values.node.enabled }}
  injection: /etc/isthmus/mesh.yaml
  {{- end }}
  {{- if ne (include "isthmus.webhookPort" .) "15017" }}
  webhook_port: {{ include "isthmus.webhookPort" . }}
  {{- end }}
  {{- with include "isthmus.istio" . }}
  istio: {{ . }}
  {{- end }}
  {{- with include "isthmus.publicDns" . }}
  public_dns: {{ . }}
  {{- end }}
  # Control creates it and stores it in the Secret isthmus-federation-key.
  federation_key: /var/lib/isthmus/federation/key.der
  member: isthmus-federation.isthmus-system.svc:15050
  # The addresses of the gateways for other clusters. If empty, control finds them in Services, pods and nodes.
  advertise_gateways: {udp: {{ include "isthmus.addresses" (dict "root" . "transport" "udp") }}, tcp: {{ include "isthmus.addresses" (dict "root" . "transport" "tcp") }}}
  ca: {leaf_ttl_seconds: {{ int .Values.control.leafTtlSeconds }}, announce_seconds: {{ int .Values.control.announceSeconds }}}
federation.yaml: |
  {{- include "isthmus.common" (dict "root" . "enrolled" true) | nindent 2 }}
  federation_key: /var/run/isthmus/federation/key.der
  # The addresses of this member for other members: those of the gateways. If empty, they come from control, and before that
  # from the command that starts or joins the mesh.
  advertise: {{ include "isthmus.addresses" (dict "root" . "transport" "tcp") }}
  timing: {heartbeat_ms: {{ int .Values.federation.timing.heartbeat }}, election_min_ms: {{ int .Values.federation.timing.electionMin }}, election_max_ms: {{ int .Values.federation.timing.electionMax }}}
  {{- with include "isthmus.fleet" . }}
  fleet: {{ . }}
  {{- end }}
gateway.yaml: |
  {{- include "isthmus.common" (dict "root" . "enrolled" true) | nindent 2 }}
  control: isthmus-control.isthmus-system.svc:15012
  member: isthmus-federation.isthmus-system.svc:15050
  segmentation_offload: {{ .Values.gateway.segmentationOffload }}
  # The keys transit (false), outage_timeout_seconds (60) and stream_memory_mib (256) are left out while they have these
  # defaults, because gateways of older releases refuse them.
  {{- if .Values.gateway.transit }}
  transit: true
  {{- end }}
  {{- if .Values.gateway.lanes }}
  lanes: true
  {{- end }}
  {{- if ne (int (.Values.gateway.outageTimeoutSeconds | default 60)) 60 }}
  outage_timeout_seconds: {{ int .Values.gateway.outageTimeoutSeconds }}
  {{- end }}
  {{- if ne (int (.Values.gateway.streamMemoryMiB | default 256)) 256 }}
  stream_memory_mib: {{ int .Values.gateway.streamMemoryMiB }}
  {{- end }}
  drain_deadline_seconds: {{ int .Values.gateway.drainDeadlineSeconds }}
{{- if $values.node.enabled }}
node.yaml: |
  {{- include "isthmus.common" (dict "root" . "enrolled" true) | nindent 2 }}
  control: isthmus-control.isthmus-system.svc:15012
  node: "${NODE_NAME}"
  # Each directory of the node is mounted at this path followed by its own.
  host_root: /host
  {{- if $values.cni.enabled }}
  cni: {bin_dir: {{ $values.cni.binDir }}, conf_dir: {{ $values.cni.confDir }}}
  {{- end }}
  {{- if $values.ambient.enabled }}
  ambient: {proxy_socket: /var/run/isthmus-agent/agent.sock}
  {{- end }}
{{- end }}
{{- if $values.ambient.enabled }}
node-proxy.yaml: |
  {{- include "isthmus.common" (dict "root" . "enrolled" true "namePrefix" "proxy.") | nindent 2 }}
  control: isthmus-control.isthmus-system.svc:15012
  node: "${NODE_NAME}"
  agent_socket: /var/run/isthmus-agent/agent.sock
{{- end }}
{{- end -}}
{{- include "isthmus.check" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: isthmus
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.commonLabels" . | nindent 4 }}
data:
  {{- include "isthmus.configuration" . | nindent 2 }}
