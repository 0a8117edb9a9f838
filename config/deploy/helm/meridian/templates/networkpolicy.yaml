{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "meridian.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "meridian.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The bus, the ports for clients, and the admin port for the check before an upgrade.
    - from:
        - podSelector:
            matchLabels:
              {{- include "meridian.selector" . | nindent 14 }}
      ports: [{ port: 16379 }, { port: 6379 }, { port: 8379 }, { port: 9379 }]
    {{- /* A rule without sources would admit everybody. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports:
        {{- range include "meridian.clientPorts" $ | fromJson }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.admin }}
    - from: {{ toJson . }}
      ports: [{ port: 9379 }]
    {{- end }}
    {{- with and .Values.peers .Values.networkPolicy.links }}
    - from: {{ toJson . }}
      ports: [{ port: 7379 }]
    {{- end }}
{{- end }}
