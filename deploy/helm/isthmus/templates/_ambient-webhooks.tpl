{{/*
The webhooks that give new ambient pods their gate. They select the pods whose labels ask for ambient mode and for no sidecar.
A selector can only join conditions by "and", so there is one webhook for each pair of a way to ask for ambient mode and a way to
ask for no sidecar. No pod matches two of them, or one of them and a webhook for sidecars.

A pod that asks for a sidecar is left out even if no webhook for sidecars selects it, as next to Istio, because control would inject it.
*/}}
{{- define "isthmus.ambientWebhooks" -}}
{{- $ownMode := "isthmus.dev/dataplane-mode" }}
{{- $istioMode := "istio.io/dataplane-mode" }}
{{- /* Invalid values are selected too, so that a pod with a typing error does not start outside the mesh. */}}
{{- $ownAmbient := list (dict "key" $ownMode "operator" "Exists") (dict "key" $ownMode "operator" "NotIn" "values" (list "none")) }}
{{- $istioAmbient := list (dict "key" $istioMode "operator" "Exists") (dict "key" $istioMode "operator" "NotIn" "values" (list "none")) }}
{{- $noOwnMode := dict "key" $ownMode "operator" "DoesNotExist" }}
{{- $hasIstioMode := (include "isthmus.nodeValues" . | fromYaml).ambient.istioLabels }}
{{- $noMode := list $noOwnMode }}
{{- if $hasIstioMode }}{{ $noMode = append $noMode (dict "key" $istioMode "operator" "DoesNotExist") }}{{ end }}

{{- /* The first label decides: ours before Istio's, and the pod's before the namespace's. */}}
{{- $requests := list (list "pod" list $ownAmbient) (list "namespace" $ownAmbient $noMode) }}
{{- if $hasIstioMode }}
{{- $requests = append $requests (list "istio-pod" list (prepend $istioAmbient $noOwnMode)) }}
{{- $requests = append $requests (list "istio-namespace" (prepend $istioAmbient $noOwnMode) $noMode) }}
{{- end }}

{{- $own := "isthmus.dev/inject" }}
{{- $ownAbsent := dict "key" $own "operator" "DoesNotExist" }}
{{- $ownNo := dict "key" $own "operator" "In" "values" (list "false") }}
{{- $ownNotNo := dict "key" $own "operator" "NotIn" "values" (list "false") }}
{{- $podNo := dict "key" "sidecar.istio.io/inject" "operator" "In" "values" (list "false") }}
{{- $podAbsent := dict "key" "sidecar.istio.io/inject" "operator" "DoesNotExist" }}
{{- $nsNo := dict "key" "istio-injection" "operator" "In" "values" (list "disabled") }}
{{- $nsNotNo := dict "key" "istio-injection" "operator" "NotIn" "values" (list "disabled") }}
{{- $nsAbsent := dict "key" "istio-injection" "operator" "DoesNotExist" }}
{{- $revAbsent := dict "key" "istio.io/rev" "operator" "DoesNotExist" }}
{{- $default := eq .Values.injection.revision "default" }}
{{- $injectsUnlabelled := and $default (eq .Values.injection.policy "enabled") }}
{{- /* Such webhooks for sidecars also select pods that opt out by Istio's labels, and control gives those their gate. */}}
{{- $ignoresIstio := and .Values.injection.enabled (not (include "isthmus.hasIstioLabels" .)) }}

{{- $withoutSidecar := list (list "pod-opt-out" list (list $ownNo)) (list "namespace-opt-out" (list $ownNo) (list $ownNotNo)) }}
{{- if not (and $ignoresIstio $injectsUnlabelled) }}
{{- $withoutSidecar = append $withoutSidecar (list "istio-namespace-opt-out" (list $ownAbsent $nsNo) (list (ternary $ownAbsent $ownNotNo $ignoresIstio))) }}
{{- $withoutSidecar = append $withoutSidecar (list "istio-pod-opt-out" (list $ownAbsent $nsNotNo) (list $ownAbsent $podNo)) }}
{{- end }}
{{- if not (and $ignoresIstio $default) }}
{{- $withoutSidecar = append $withoutSidecar (list "mixed-opt-out" (list (dict "key" $own "operator" "Exists") $ownNotNo) (list $ownAbsent $podNo)) }}
{{- end }}
{{- if include "isthmus.istio" . }}
{{- $labelled := list (dict "key" $own "operator" "In" "values" (list "istio-labelled")) }}
{{- if and $ignoresIstio $default }}
{{- $withoutSidecar = append $withoutSidecar (list "labelled-opt-out" $labelled (list $ownAbsent $podNo)) }}
{{- end }}
{{- $withoutSidecar = append $withoutSidecar (list "not-labelled" $labelled (list $ownAbsent $podAbsent $revAbsent)) }}
{{- end }}
{{- if not $injectsUnlabelled }}
{{- $withoutSidecar = append $withoutSidecar (list "unlabelled" (list $ownAbsent $nsAbsent $revAbsent) (list $ownAbsent $podAbsent $revAbsent)) }}
{{- end }}

{{- /* An item of either list is a name, the conditions for the namespace, and those for the pod. */}}
{{- range $request := $requests }}
{{- range $other := $withoutSidecar }}
  {{- include "isthmus.webhook" (dict
    "root" $
    "name" (printf "%s.ambient-%s" (first $other) (first $request))
    "namespace" (concat (index $request 1) (index $other 1))
    "object" (concat (last $request) (last $other))) | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
