{{- if (.Values.invalidate).rules -}}
{{- $values := .Values.invalidate -}}
{{- $component := list . "invalidate" -}}
{{- $secrets := pick .Values.secrets "password" (ternary "" "clients" .Values.clients.plainText) -}}
{{- $rules := include "meridian.toml" (dict "rule" $values.rules) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "meridian.metadata" $component | nindent 2 }}
data:
  rules.toml: |
    {{- $rules | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "meridian.metadata" $component | nindent 2 }}
spec:
  replicas: {{ int $values.replicas }}
  selector:
    matchLabels:
      {{- include "meridian.component" $component | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "meridian.podLabels" (append $component $values) | nindent 8 }}
      annotations: {{ toJson (merge (dict "checksum/rules" (sha256sum $rules)) $values.podAnnotations) }}
    spec:
      {{- include "meridian.pod" (list . $values) | nindent 6 }}
      containers:
        - name: invalidate
          args:
            - invalidate
            - --rules=/etc/meridian/config/rules.toml
            - --to={{ include "meridian.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ ternary 6379 8379 .Values.clients.plainText }}
            {{- if $secrets.clients }}
            - --tls-ca=/etc/meridian/clients/ca.crt
            {{- end }}
            - --admin={{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}:9379
            {{- if $secrets.password }}
            - --password-file=/etc/meridian/password/password
            {{- end }}
            {{- if not $values.secret }}
            - --sweep-only
            {{- end }}
            {{- include "meridian.items" $values.extraArgs | indent 12 }}
          {{- include "meridian.container" (list . $values) | nindent 10 }}
          {{- with $values.secret }}
          envFrom: [{ secretRef: { name: {{ quote . }} } }]
          {{- end }}
          ports:
            - { name: admin, containerPort: 9379 }
          readinessProbe: { httpGet: { path: /health/ready, port: admin } }
          livenessProbe: { httpGet: { path: /health/live, port: admin }, timeoutSeconds: 5 }
          volumeMounts:
            - { name: config, mountPath: /etc/meridian/config, readOnly: true }
            {{- include "meridian.secretMounts" $secrets | trim | nindent 12 }}
            {{- include "meridian.items" $values.extraVolumeMounts | indent 12 }}
      volumes:
        - name: config
          configMap: { name: {{ include "meridian.name" . }}-invalidate }
        {{- include "meridian.secretVolumes" $secrets | trim | nindent 8 }}
        {{- include "meridian.items" $values.extraVolumes | indent 8 }}
{{- end }}
