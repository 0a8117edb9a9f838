{{/* Refuses what the schema of the values cannot express. */}}
{{- $regions := prepend .Values.peers .Values.region }}
{{- range $key := list "name" "id" }}
{{- $all := list }}
{{- range $regions }}{{ $all = append $all (toJson (get . $key)) }}{{ end }}
{{- if ne (len $all) (len (uniq $all)) }}
{{- fail (printf "two of region and peers have the same %s" $key) }}
{{- end }}
{{- end }}

{{- if gt (include "meridian.nodes" . | int) 1000 }}
{{- fail "a region has at most 1000 nodes" }}
{{- end }}

{{- if and .Values.peers (not (and .Values.gateway.replicas .Values.secrets.links)) }}
{{- fail "peers need gateway.replicas of at least 1, and secrets.links" }}
{{- end }}

{{- if not (or .Values.clients.plainText .Values.secrets.clients) }}
{{- fail "clients would have no port: set clients.plainText or secrets.clients" }}
{{- end }}

{{- if and (dig "node" "admin_tls" false .Values.node.config) (not .Values.secrets.clients) }}
{{- fail "admin_tls needs the certificate secrets.clients" }}
{{- end }}

{{- range $key, $_ := .Values.commonLabels }}
{{- if regexMatch "^(app.kubernetes.io/(name|instance|component|version|managed-by)|helm.sh/chart)$" $key }}
{{- fail (printf "the chart sets the label %s itself: remove it from commonLabels" $key) }}
{{- end }}
{{- end }}

{{- $snapshot := dig "snapshot" (dict) .Values.node.config }}
{{- if or $snapshot.at_stop (ne (toString (dig "interval" "off" $snapshot)) "off") }}
{{- $memory := dig "memory" "maxmemory" 0 .Values.node.config }}
{{- $limit := include "meridian.bytes" (dig "limits" "memory" 0 .Values.node.resources) | int64 }}
{{- $bytes := include "meridian.bytes" $memory | int64 | default $limit }}
{{- if hasSuffix "%" (toString $memory) }}{{ $bytes = div (mul $limit $bytes) 100 }}{{ end }}
{{- if lt (include "meridian.bytes" .Values.node.storage.size | int64) (mul 2 $bytes) }}
{{- fail (printf "snapshots need twice maxmemory: set node.storage.size to at least %dMi" (div (add (mul 2 $bytes) 1048575) 1048576)) }}
{{- end }}
{{- end }}

{{- /* The job NAME-check repeats the rest for tools that only render the chart, where `lookup` finds nothing. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print (include "meridian.name" .) "-node") }}
{{- $installed := dig "metadata" "annotations" "meridian/region" "" . }}
{{- if and $installed (ne $installed (include "meridian.region" $)) }}
{{- fail (printf "this release is the region %s, and cannot become %s" $installed (include "meridian.region" $)) }}
{{- end }}
{{- /* Kubernetes restarts the last pods first, even if the only other node of their shard is down. */}}
{{- $ready := int (dig "status" "readyReplicas" 0 .) }}
{{- if and (gt $ready 0) (lt $ready (int .spec.replicas)) (not $.Values.upgradeWhileUnready) }}
{{- fail (printf "only %d of %d nodes are ready, so a restart could empty a shard: wait, or set upgradeWhileUnready" $ready (int .spec.replicas)) }}
{{- end }}
{{- end }}
