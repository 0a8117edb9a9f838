{{/* A pod that runs `meridian cluster converge`. It takes the root, a component, and more arguments. */}}
{{- define "meridian.converge" -}}
{{- $ := first . -}}
{{- $secrets := pick $.Values.secrets "bus" -}}
metadata:
  labels:
    {{- toYaml (merge (include "meridian.component" (initial .) | fromYaml) $.Values.converge.podLabels) | nindent 4 }}
  annotations: {{ toJson $.Values.converge.podAnnotations }}
spec:
  {{- include "meridian.pod" (list $ $.Values.converge) | nindent 2 }}
  containers:
    - name: converge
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
      {{- include "meridian.container" (list $ $.Values.converge) | nindent 6 }}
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
{{- /* The job waits for an answer of the nodes. So it must not hold up the upgrade that repairs a failed installation. */}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (print (include "meridian.name" .) "-node") }}
{{- $isRepair := and $live (not $live.status.readyReplicas) (le (int $live.spec.replicas) (include "meridian.nodes" . | int)) }}
# Empties and removes the nodes that an upgrade or a rollback is about to stop. If it fails, no pod is stopped.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "meridian.metadata" (list . "shrink") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if not $isRepair }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    {{- $timeout := print "--timeout=" (int .Values.converge.shrinkTimeoutSeconds) }}
    {{- include "meridian.converge" (list . "shrink" (list "--shrink" $timeout)) | nindent 4 }}
      restartPolicy: Never
