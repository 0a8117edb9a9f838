{{/*
The configuration files. Neither depends on the number of nodes, so scaling restarts no pod. What the chart sets takes
precedence over `config` in the values.
*/}}
{{- define "meridian.config.node" -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- $own := include "meridian.config.shared" . | fromJson -}}
{{- $_ := set $own "node" (dict "listen" (print $any ":6379") "admin" (print $any ":9379") "dir" "/var/lib/meridian") -}}
{{- $_ := set $own.cluster "proxy" (print $any ":6381") -}}
{{- if not .Values.clients.plainText -}}
{{- $_ := set $own.node "listen" "off" }}{{ $_ := set $own.cluster "proxy" "off" -}}
{{- end -}}
{{- if .Values.secrets.password -}}
{{- $_ := set $own "auth" (dict "requirepass_file" "/etc/meridian/password/password") -}}
{{- end -}}
{{- if .Values.secrets.users -}}
{{- $_ := merge $own (dict "auth" (dict "aclfile" "/etc/meridian/users/users.acl")) -}}
{{- end -}}
{{- if .Values.secrets.clients -}}
{{- $_ := set $own "tls" (dict "listen" (print $any ":8379") "proxy" (print $any ":8381") "cert" "/etc/meridian/clients/tls.crt" "key" "/etc/meridian/clients/tls.key") -}}
{{- end -}}
{{- if .Values.clients.sentinel -}}
{{- $_ := set $own "sentinel" (dict "listen" (print $any ":26379") "tls" (not .Values.clients.plainText)) -}}
{{- end -}}
{{- /* Only gateways dial, so a new address restarts no node. */ -}}
{{- range $own.peer }}{{ $_ := unset . "addr" }}{{ end -}}
{{- include "meridian.toml" (mergeOverwrite (deepCopy .Values.node.config) $own) -}}
{{- end }}

{{- define "meridian.config.gateway" -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- $own := include "meridian.config.shared" . | fromJson -}}
{{- $_ := set $own "admin" (dict "listen" (print $any ":9379")) -}}
{{- /* Flags replace the name and the announced host with those of the pod. */ -}}
{{- $_ := set $own "gateway" (dict "name" "gateway") -}}
{{- $_ := set $own.cluster "announce" (include "meridian.domain" (list . "gateway")) -}}
{{- if .Values.peers -}}
{{- $_ := merge $own.gateway (dict "listen" (print $any ":7379")) (include "meridian.config.certificate" "links" | fromJson) -}}
{{- end -}}
{{- include "meridian.toml" (mergeOverwrite (deepCopy .Values.gateway.config) $own) -}}
{{- end }}

{{/* What both files have, as JSON. */}}
{{- define "meridian.config.shared" -}}
{{- $nodes := include "meridian.domain" (list . "node") -}}
{{- $seeds := list (printf "%s:16379" $nodes) (printf "%s-node-0.%s:16379" (include "meridian.name" .) $nodes) -}}
{{- $cluster := dict "listen" (print (ternary "[::]" "0.0.0.0" .Values.ipv6) ":16379") "seeds" $seeds -}}
{{- if .Values.secrets.bus -}}
{{- $_ := merge $cluster (include "meridian.config.certificate" "bus" | fromJson) -}}
{{- end -}}
{{- $peers := list -}}
{{- range .Values.peers -}}
{{- $peers = append $peers (dict "region" .name "id" .id "addr" .addresses) -}}
{{- end -}}
{{- toJson (dict "region" .Values.region "cluster" $cluster "peer" $peers) -}}
{{- end }}

{{- define "meridian.config.certificate" -}}
{{- $folder := print "/etc/meridian/" . -}}
{{- toJson (dict "cert" (print $folder "/tls.crt") "key" (print $folder "/tls.key") "ca" (print $folder "/ca.crt")) -}}
{{- end }}

{{/* Writes sections, and lists of them. Helm's toToml would write the numbers of values files as 1.0. */}}
{{- define "meridian.toml" -}}
{{- range $name, $section := . }}
{{- $isList := kindIs "slice" $section }}
{{- range ternary $section (list $section) $isList }}
{{ printf (ternary "[[%s]]" "[%s]" $isList) $name }}
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
