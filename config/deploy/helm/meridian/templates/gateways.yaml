{{- if .Values.gateway.replicas -}}
{{- $gateway := list . "gateway" -}}
{{- $secrets := dict "bus" .Values.secrets.bus "links" (and .Values.peers .Values.secrets.links) -}}
{{ include "meridian.server.objects" $gateway }}
---
# Gateways store nothing, but the cluster knows them by name: one that fails is missed until that name returns.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "meridian.metadata" $gateway | nindent 2 }}
spec:
  replicas: {{ int .Values.gateway.replicas }}
  {{- include "meridian.server.spec" $gateway | nindent 2 }}
      containers:
        - name: gateway
          args:
            - gateway
            - --config=/etc/meridian/config/gateway.toml
            - --name=$(POD)
            - --cluster-announce=$(POD).{{ include "meridian.domain" $gateway }}
          {{- include "meridian.server.container" $gateway | nindent 10 }}
          ports:
            - { name: links, containerPort: 7379 }
            - { name: admin, containerPort: 9379 }
            - { name: bus, containerPort: 16379 }
          volumeMounts:
            - { name: config, mountPath: /etc/meridian/config, readOnly: true }
            {{- include "meridian.secretMounts" $secrets | trim | nindent 12 }}
            {{- include "meridian.items" .Values.gateway.extraVolumeMounts | indent 12 }}
        {{- include "meridian.items" .Values.gateway.sidecars | indent 8 }}
      volumes:
        - name: config
          configMap: { name: {{ include "meridian.name" . }}-gateway }
        {{- include "meridian.secretVolumes" $secrets | trim | nindent 8 }}
        {{- include "meridian.items" .Values.gateway.extraVolumes | indent 8 }}
{{- if .Values.peers }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "meridian.metadata" (list . "links") | nindent 2 }}
  annotations: {{ toJson .Values.links.service.annotations }}
spec:
  {{- include "meridian.service" .Values.links.service | nindent 2 }}
  selector:
    {{- include "meridian.component" $gateway | nindent 4 }}
  ports:
    - { name: links, port: 7379, targetPort: links{{ with and (ne .Values.links.service.type "ClusterIP") .Values.links.service.nodePort }}, nodePort: {{ int . }}{{ end }} }
{{- end }}
{{- end }}
