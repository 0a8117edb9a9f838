{{- $monitor := .Values.monitoring.podMonitor }}
{{- if $monitor.enabled }}
{{- $components := dict "node" $monitor.nodeEndpoint "gateway" (dict) }}
{{- if (.Values.invalidate).rules }}{{ $_ := set $components "invalidate" (dict) }}{{ end }}
{{- range $component, $own := $components }}
{{- $endpoint := mergeOverwrite (deepCopy $monitor.endpoint) $own }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "meridian.metadata" (list $ $component) | nindent 2 }}
    {{- with $monitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "meridian.component" (list $ $component) | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      # Rules and dashboard need the job and the region. A pod keeps its name, but not its IP address.
      relabelings:
        - { action: replace, targetLabel: job, replacement: meridian{{ if eq $component "invalidate" }}-invalidate{{ end }} }
        - { action: replace, targetLabel: region, replacement: {{ quote $.Values.region.name }} }
        - { action: replace, targetLabel: instance, sourceLabels: [region, __meta_kubernetes_pod_name], separator: / }
        {{- with $endpoint.relabelings }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with omit $endpoint "port" "relabelings" }}{{ toYaml . | nindent 6 }}{{ end }}
{{- end }}
{{- end }}

{{- with .Values.monitoring.rules }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "meridian.metadata" (list $ "") | nindent 2 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $rules := $.Files.Get "files/meridian.rules.yml" }}
  {{- with .alertPages }}
  {{- $rules = replace "file:///usr/share/doc/meridian/alerts" (trimSuffix "/" .) $rules }}
  {{- end }}
  {{- fromYaml $rules | toYaml | nindent 2 }}
{{- end }}
{{- end }}

{{- with .Values.monitoring.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "meridian.metadata" (list $ "dashboard") | nindent 2 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  meridian.json: {{ $.Files.Get "files/meridian.json" | toJson }}
{{- end }}
{{- end }}
