{{- /* How the member starts or joins a mesh without a command, as JSON. It is empty by default, because members of older
releases refuse the key. */ -}}
{{- define "isthmus.fleet" -}}
{{- $values := .Values.federation }}
{{- $admit := $values.admit | default dict }}
{{- if and (or $values.joinAddresses $admit.clusters) (not $values.joinSecret) }}
{{- fail "federation.joinAddresses and federation.admit need a Secret; name it in federation.joinSecret" }}
{{- end }}
{{- if and (or $admit.maxClusters $admit.expires) (not $admit.clusters) }}
{{- fail "federation.admit has limits but admits nobody; list names or patterns in federation.admit.clusters" }}
{{- end }}
{{- $fleet := dict }}
{{- if $values.bootstrap }}{{ $fleet = set $fleet "bootstrap" true }}{{ end }}
{{- if $values.joinSecret }}{{ $fleet = set $fleet "secret" "/var/run/isthmus/join/token" }}{{ end }}
{{- with $values.joinAddresses }}{{ $fleet = set $fleet "addresses" . }}{{ end }}
{{- if $admit.clusters }}
{{- $limits := dict "clusters" $admit.clusters }}
{{- with $admit.maxClusters }}{{ $limits = set $limits "max_clusters" (int .) }}{{ end }}
{{- with $admit.expires }}{{ $limits = set $limits "expires" . }}{{ end }}
{{- $fleet = set $fleet "admit" $limits }}
{{- end }}
{{- with $fleet }}{{ toJson . }}{{ end }}
{{- end }}
