{{- $node := list . "node" -}}
{{- $secrets := omit .Values.secrets "links" -}}
{{- $ports := include "meridian.clientPorts" . | fromJson -}}
{{ include "meridian.server.objects" $node }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "meridian.metadata" $node | nindent 2 }}
  annotations:
    meridian/region: {{ include "meridian.region" . }}
spec:
  replicas: {{ include "meridian.nodes" . }}
  # A node that has left can return only with an empty volume.
  persistentVolumeClaimRetentionPolicy: { whenScaled: Delete, whenDeleted: Delete }
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.node.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ quote .Values.node.storage.size }} } }
  {{- include "meridian.server.spec" $node | nindent 2 }}
      # A primary waits up to five minutes for a replica that is still copying, and may then write a snapshot.
      terminationGracePeriodSeconds: 330
      containers:
        - name: node
          args:
            - node
            - --config=/etc/meridian/config/node.toml
            - --cluster-announce=$(POD).{{ include "meridian.domain" $node }}
          {{- include "meridian.server.container" $node | nindent 10 }}
          ports:
            {{- range $name, $port := $ports }}
            - { name: {{ $name }}, containerPort: {{ $port }} }
            {{- end }}
            - { name: admin, containerPort: 9379 }
            - { name: bus, containerPort: 16379 }
          volumeMounts:
            - { name: state, mountPath: /var/lib/meridian }
            - { name: config, mountPath: /etc/meridian/config, readOnly: true }
            {{- include "meridian.secretMounts" $secrets | trim | nindent 12 }}
            {{- include "meridian.items" .Values.node.extraVolumeMounts | indent 12 }}
        {{- include "meridian.items" .Values.node.sidecars | indent 8 }}
      volumes:
        - name: config
          configMap: { name: {{ include "meridian.name" . }}-node }
        {{- include "meridian.secretVolumes" $secrets | trim | nindent 8 }}
        {{- include "meridian.items" .Values.node.extraVolumes | indent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "meridian.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.clients.service.annotations }}
spec:
  {{- include "meridian.service" .Values.clients.service | nindent 2 }}
  selector:
    {{- include "meridian.component" $node | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - { name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }} }
    {{- end }}
    {{- if .Values.clients.service.admin }}
    - { name: admin, port: 9379, targetPort: admin }
    {{- end }}
