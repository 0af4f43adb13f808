{{- $role := dict "root" . "component" "control" -}}
# The cluster's DNS forwards the zone clusterset.local to this address.
apiVersion: v1
kind: Service
metadata:
  name: isthmus-dns
  namespace: {{ include "isthmus.namespace" . }}
  labels:
    {{- include "isthmus.labels" $role | nindent 4 }}
spec:
  {{- with dig "dns" "clusterIP" "" .Values.AsMap }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector:
    {{- include "isthmus.selector" $role | nindent 4 }}
  ports:
    - {name: dns, port: 53, targetPort: dns, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: dns-tcp, protocol: TCP}
