{{/* What nodes and gateways have in common. Each template takes a list: the root, and the component. */}}

{{/* The objects beside the stateful set. */}}
{{- define "meridian.server.objects" -}}
{{- $ := first . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "meridian.metadata" . | nindent 2 }}
data:
  {{ last . }}.toml: |
    {{- include (print "meridian.config." (last .)) $ | trim | nindent 4 }}
---
# Gives each pod its DNS name. A pod needs it to become ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "meridian.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "meridian.component" . | nindent 4 }}
  ports:
    - { name: bus, port: 16379 }
    - { name: admin, port: 9379 }
    {{- /* A service mesh lets only the named ports through, and nodes send clients to these. */}}
    {{- if eq (last .) "node" }}
    {{- range $name, $port := include "meridian.clientPorts" $ | fromJson }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
    {{- end }}
{{- if $.Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "meridian.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "meridian.component" . | nindent 6 }}
{{- end }}
{{- end }}

{{/* The spec of the stateful set, down to the first fields of the pod's spec. */}}
{{- define "meridian.server.spec" -}}
{{- $ := first . -}}
{{- $values := get $.Values (last .) -}}
serviceName: {{ include "meridian.name" $ }}-{{ last . }}
# No pod is ready before the others run. Updates still replace one pod at a time.
podManagementPolicy: Parallel
minReadySeconds: {{ int $.Values.minReadySeconds }}
selector:
  matchLabels:
    {{- include "meridian.component" . | nindent 4 }}
template:
  metadata:
    labels:
      {{- include "meridian.podLabels" (append . $values) | nindent 6 }}
    annotations:
      {{- $checksum := include (print "meridian.config." (last .)) $ | sha256sum }}
      {{- toYaml (merge (dict "checksum/config" $checksum) $values.podAnnotations) | nindent 6 }}
  spec:
    {{- include "meridian.pod" (list $ $values) | nindent 4 }}
    topologySpreadConstraints:
      {{- $selector := include "meridian.component" . | fromYaml }}
      {{- range $key, $policy := dict "topology.kubernetes.io/zone" $.Values.spread.zones "kubernetes.io/hostname" $.Values.spread.machines }}
      - topologyKey: {{ $key }}
        maxSkew: 1
        whenUnsatisfiable: {{ $policy }}
        labelSelector: { matchLabels: {{ toJson $selector }} }
      {{- end }}
{{- end }}

{{- define "meridian.server.container" -}}
{{- $ := first . -}}
{{ include "meridian.container" (list $ (get $.Values (last .))) }}
env:
  - name: POD
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  {{- if eq (last .) "node" }}
  {{- $copies := $.Values.spread.copies | default (ternary "zone" "machine" (semverCompare ">=1.35.0-0" $.Capabilities.KubeVersion.Version)) }}
  - name: MERIDIAN_ZONE
    valueFrom: { fieldRef: { fieldPath: {{ ternary "metadata.labels['topology.kubernetes.io/zone']" "spec.nodeName" (eq $copies "zone") | quote }} } }
  {{- end }}
  {{- include "meridian.items" (get $.Values (last .)).extraEnv | indent 2 }}
readinessProbe:
  httpGet: { path: /health/ready, port: admin }
  periodSeconds: 2
  timeoutSeconds: 2
# Patient, since a node that is killed loses its keys.
livenessProbe:
  httpGet: { path: /health/live, port: admin }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
{{- end }}
