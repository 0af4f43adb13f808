{{/* The values for the time next to a running Istio, and their checks. */}}

{{/* The section istio as JSON, or nothing while istio.coexist is off. Values that are reused from an earlier release lack the defaults. */}}
{{- define "isthmus.istio" -}}
{{- $istio := .Values.istio | default dict }}
{{- if $istio.coexist }}
{{- toJson (dict
  "namespace" ($istio.namespace | default "istio-system")
  "caAddress" ($istio.caAddress | default "istiod.istio-system.svc:15012")
  "clusterId" ($istio.clusterId | default "Kubernetes")
  "ambient" ($istio.ambient | default false)) }}
{{- end }}
{{- end }}

{{/* Returns "true" if Istio's labels request a sidecar of this mesh, else nothing. */}}
{{- define "isthmus.hasIstioLabels" -}}
{{- if and .Values.injection.istioLabels (not (include "isthmus.istio" .)) }}true{{ end }}
{{- end }}

{{/* Refuses values that would disturb the running Istio. Returns nothing. */}}
{{- define "isthmus.checkIstio" -}}
{{- with include "isthmus.istio" . | default "{}" | fromJson }}
{{- if $.Values.istioCRDs.enabled }}
{{- fail "istioCRDs.enabled: with istio.coexist the CRDs belong to the running Istio; set istioCRDs.enabled=false" }}
{{- end }}
{{- if $.Values.injection.proxy.istioNames }}
{{- /* Istio's ambient mode needs istio-cni. */}}
{{- $hasCni := .ambient }}
{{- range (lookup "apps/v1" "DaemonSet" "" "").items }}
{{- if eq (dig "metadata" "labels" "k8s-app" "" .) "istio-cni-node" }}{{ $hasCni = true }}{{ end }}
{{- end }}
{{- if $hasCni }}
{{- fail "injection.proxy.istioNames: istio-cni would write its rules into pods with these names; set injection.proxy.istioNames=false until Istio is removed" }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The token with which a proxy asks Istio's certificate authority for its second certificate. */}}
{{- define "isthmus.istioTokenMount" -}}
- {name: isthmus-istio-token, mountPath: /var/run/secrets/isthmus-istio, readOnly: true}
{{- end }}
{{- /* (tokenSeconds) */}}
{{- define "isthmus.istioTokenVolume" -}}
- name: isthmus-istio-token
  projected:
    defaultMode: 288
    sources:
      - serviceAccountToken: {audience: istio-ca, path: token, expirationSeconds: {{ .tokenSeconds | default 3600 }}}
{{- end }}
