{{/* A pod with the values of `converge`, up to the arguments of its container. It takes the root and a component. */}}
{{- define "meridian.task" -}}
{{- $ := first . -}}
{{- $values := merge (dict "isHook" (ne (last .) "converge")) $.Values.converge -}}
metadata:
  labels:
    {{- include "meridian.podLabels" (append . $values) | nindent 4 }}
  annotations: {{ toJson $values.podAnnotations }}
spec:
  {{- include "meridian.pod" (list $ $values) | nindent 2 }}
  {{- if $values.isHook }}
  restartPolicy: Never
  {{- end }}
  containers:
    - name: {{ last . }}
      {{- include "meridian.container" (list $ $values) | nindent 6 }}
      {{- if $values.isHook }}
      envFrom: [{ configMapRef: { name: {{ include "meridian.name" $ }}-installed, optional: true } }]
      {{- end }}
{{- end -}}

{{/* A pod that runs `meridian cluster converge`. It takes the root, a component, and more arguments. */}}
{{- define "meridian.converge" -}}
{{- $ := first . -}}
{{- $secrets := pick $.Values.secrets "bus" -}}
{{ include "meridian.task" (initial .) }}
      args:
        - cluster
        - converge
        - --yes
        {{- toYaml (last .) | nindent 8 }}
        - --replicas={{ int $.Values.replicasPerShard }}
        {{- if $secrets.bus }}
        - --region={{ $.Values.region.name }}
        {{- range $flag, $file := include "meridian.config.certificate" "bus" | fromJson }}
        - --{{ $flag }}={{ $file }}
        {{- end }}
        {{- end }}
        {{- range until (include "meridian.nodes" $ | int) }}
        - {{ include "meridian.name" $ }}-node-{{ . }}.{{ include "meridian.domain" (list $ "node") }}:16379
        {{- end }}
      {{- if $secrets.bus }}
      volumeMounts:
        {{- include "meridian.secretMounts" $secrets | trim | nindent 8 }}
  volumes:
    {{- include "meridian.secretVolumes" $secrets | trim | nindent 4 }}
      {{- end }}
{{- end -}}

# Founds the cluster, adds nodes, replaces those that have lost their volume, and moves slots. Failovers do not need it.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "meridian.metadata" (list . "converge") | nindent 2 }}
spec:
  replicas: 1
  # Two pods with different lists of nodes would undo each other's work.
  strategy: { type: Recreate }
  selector:
    matchLabels:
      {{- include "meridian.component" (list . "converge") | nindent 6 }}
  template:
    {{- include "meridian.converge" (list . "converge" (list "--watch")) | nindent 4 }}
---
# What is installed. Hooks run before a change is applied, so they read the former state here, or nothing at first.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "meridian.metadata" (list . "installed") | nindent 2 }}
data:
  MERIDIAN_INSTALLED_REGION: {{ include "meridian.region" . | quote }}
  MERIDIAN_INSTALLED_NODES: {{ include "meridian.nodes" . | quote }}
---
# Refuses an upgrade that changes the region, or that could restart the last working copy of a shard.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "meridian.metadata" (list . "check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    {{- include "meridian.task" (list . "check") | nindent 4 }}
          args:
            - check-upgrade
            - {{ include "meridian.region" . }}
            {{- if not .Values.upgradeWhileUnready }}
            - --pods={{ include "meridian.name" . }}-node-#.{{ include "meridian.domain" (list . "node") }}:9379
            {{- end }}
---
# Empties and removes the nodes that an upgrade or a rollback is about to stop. If it fails, no pod is stopped.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "meridian.metadata" (list . "shrink") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    {{- $timeout := print "--timeout=" (int .Values.converge.shrinkTimeoutSeconds) }}
    {{- include "meridian.converge" (list . "shrink" (list "--shrink" "--unless-down" $timeout)) | nindent 4 }}
