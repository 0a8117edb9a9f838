{{/* The prefix of all names. The longest suffix must fit, with the hash that a stateful set appends in a label. */}}
{{- define "meridian.name" -}}
{{- $name := ternary .Release.Name (printf "%s-meridian" .Release.Name) (contains "meridian" .Release.Name) -}}
{{- if or (gt (len $name) 44) (not (regexMatch "^[a-z][-a-z0-9]*$" $name)) -}}
{{- fail (printf "%s cannot name services: choose a release name that starts with a letter, has no dot, and makes this at most 44 characters long" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "meridian.nodes" -}}
{{- mul .Values.shards (add1 .Values.replicasPerShard) -}}
{{- end }}

{{- define "meridian.selector" -}}
app.kubernetes.io/name: meridian
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "meridian.labels" -}}
{{ include "meridian.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "meridian.region" -}}
{{- printf "%s=%d" .Values.region.name (int .Values.region.id) -}}
{{- end }}

{{/* The ports for clients, by name, as JSON. */}}
{{- define "meridian.clientPorts" -}}
{{- $ports := dict -}}
{{- if .Values.clients.plainText }}{{ $ports = dict "redis" 6379 "proxy" 6381 }}{{ end -}}
{{- if .Values.secrets.clients }}{{ $ports = merge $ports (dict "tls" 8379 "tls-proxy" 8381) }}{{ end -}}
{{- if .Values.clients.sentinel }}{{ $ports = merge $ports (dict "sentinel" 26379) }}{{ end -}}
{{- toJson $ports -}}
{{- end }}

{{/* The first fields of a service's spec. It takes the values of the service. */}}
{{- define "meridian.service" -}}
type: {{ .type }}
{{- range $key, $value := pick (ternary . (dict) (eq .type "LoadBalancer")) "loadBalancerSourceRanges" "loadBalancerClass" }}
{{- with $value }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The bytes of a size in the notation of Kubernetes or of Meridian, which has kb for 1024. */}}
{{- define "meridian.bytes" -}}
{{- $number := regexFind "^[0-9.]+(e\\+[0-9]+)?" (toString .) -}}
{{- $unit := trimPrefix $number (toString .) | trim | lower -}}
{{- $bytes := float64 $number -}}
{{- range until (get (dict "k" 1 "m" 2 "g" 3 "t" 4) (trunc 1 $unit) | default 0) -}}
{{- $bytes = mulf $bytes (ternary 1024 1000 (gt (len $unit) 1)) -}}
{{- end -}}
{{- int64 $bytes -}}
{{- end }}

{{/* The templates from here on take a list: the root, and a component. */}}
{{- define "meridian.component" -}}
{{ include "meridian.selector" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The labels of a pod. It also takes the values of the component. */}}
{{- define "meridian.podLabels" -}}
{{- toYaml (merge (include "meridian.component" (initial .) | fromYaml) (last .).podLabels (first .).Values.commonLabels) -}}
{{- end }}

{{- define "meridian.metadata" -}}
{{- $ := first . -}}
name: {{ include "meridian.name" $ }}{{ with last . }}-{{ . }}{{ end }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "meridian.labels" $ | nindent 2 }}
{{- end }}

{{/* The DNS name of all pods of a component. That of one pod has the pod's name in front. */}}
{{- define "meridian.domain" -}}
{{- $ := first . -}}
{{ include "meridian.name" $ }}-{{ last . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}

{{/* What all pods have in common. In place of a component, it takes the values of one. */}}
{{- define "meridian.pod" -}}
{{- $pod := . -}}
{{- $ := first . -}}
{{- with $.Values.serviceAccount }}
{{- /* A hook can run before the account exists. */}}
{{- if and (or .create .name) (not (and .create (last $pod).isHook)) }}
serviceAccountName: {{ .name | default (include "meridian.name" $) | quote }}
{{- end }}
{{- end }}
automountServiceAccountToken: false
# The variables of services would begin with MERIDIAN_, as settings do.
enableServiceLinks: false
securityContext:
  {{- toYaml $.Values.podSecurityContext | nindent 2 }}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick (last .) "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- with $value }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* What all containers have in common; likewise. */}}
{{- define "meridian.container" -}}
{{- $ := first . -}}
{{- $image := $.Values.image -}}
{{- $version := ternary (print ":" ($image.tag | default $.Chart.AppVersion)) (print "@" $image.digest) (empty $image.digest) -}}
image: {{ print $image.repository $version | quote }}
imagePullPolicy: {{ $.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
resources: {{ toJson (last .).resources }}
{{- end }}

{{/* The volumes of those secrets that are set, and their mounts. Both take a dictionary of secrets. */}}
{{- define "meridian.secretVolumes" -}}
{{- range $name, $secret := . }}
{{- if $secret }}
- name: {{ $name }}
  secret: { secretName: {{ quote $secret }}, defaultMode: 288 } # 0440
{{- end }}
{{- end }}
{{- end }}

{{- define "meridian.secretMounts" -}}
{{- range $name, $secret := . }}
{{- if $secret }}
- { name: {{ $name }}, mountPath: /etc/meridian/{{ $name }}, readOnly: true }
{{- end }}
{{- end }}
{{- end }}

{{/* The items of a list in the values, as further items of a list in the template. */}}
{{- define "meridian.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}
