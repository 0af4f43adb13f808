{{- /*
CRDs are templates and not in the chart's crds/ folder, because Helm never upgrades that folder, and an old schema rejects the
fields of a new release. `helm.sh/resource-policy: keep` keeps them when the chart is uninstalled, because deleting a CRD deletes
all its objects; crds.keep=false deletes them too. Helm applies CRDs first, and control watches a kind as soon as it is installed.

A CRD that exists and is not of this release belongs to others, and is left out. One of this release that serves more versions
than this chart keeps its definition. Without access to the cluster, as in `helm template`, all CRDs are rendered.
*/ -}}
{{- range $path, $content := .Files }}
{{- if not (and (hasPrefix "files/crds/" $path) (hasSuffix ".yaml" $path)) }}{{ continue }}{{ end }}
{{- $crd := toString $content | fromYaml }}
{{- $group := $crd.spec.group }}
{{- $wanted := $.Values.crds.enabled }}
{{- if eq $group "multicluster.x-k8s.io" }}{{ $wanted = and $.Values.crds.enabled $.Values.crds.mcs }}{{ end }}
{{- if hasSuffix ".istio.io" $group }}{{ $wanted = $.Values.istioCRDs.enabled }}{{ end }}
{{- $existing := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $crd.metadata.name }}
{{- if and $wanted $existing }}
{{- $annotations := $existing.metadata.annotations | default dict }}
{{- $ours := and (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name) (eq (get $annotations "meta.helm.sh/release-namespace") $.Release.Namespace) }}
{{- if or $ours (eq $group "isthmus.dev") }}
{{- $versions := list }}
{{- range $crd.spec.versions }}{{ if .served }}{{ $versions = append $versions .name }}{{ end }}{{ end }}
{{- range $existing.spec.versions }}
{{- if and .served (not (has .name $versions)) }}{{ $crd = set $crd "spec" $existing.spec }}{{ end }}
{{- end }}
{{- else }}
{{- $wanted = false }}
{{- end }}
{{- end }}
{{- if $wanted }}
{{- if $.Values.crds.keep }}
{{- $crd = set $crd "metadata" (set $crd.metadata "annotations" (dict "helm.sh/resource-policy" "keep")) }}
{{- end }}
---
# Source: {{ base $path }}
{{ toYaml $crd }}
{{- end }}
{{- end }}
